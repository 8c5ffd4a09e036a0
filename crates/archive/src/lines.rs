//! Writes and reads an object's bytes: one zstd frame with a [`Record`] on each line. Both hold one line at a time
//! besides the compressed bytes. They compute a lot, so call them on a blocking thread.

use std::collections::BTreeSet;
use std::io::{self, BufRead as _, BufReader, Cursor, Write as _};

use bytes::Bytes;
use sha2::{Digest, Sha256};
use zstd::stream::{Decoder, Encoder};

use crate::{ArchiveError, Contents, Record};

/// Level 3 makes GitHub's payloads a fifth larger, and level 9 an eighth smaller in up to twice the time.
const COMPRESSION_LEVEL: i32 = 6;

/// Compresses records, which must come in the order of their ids.
pub struct Writer {
    encoder: Encoder<'static, Vec<u8>>,
    contents: Contents,
    data_keys: BTreeSet<i32>,
}

/// The bytes of an object, and what its manifest will say about them.
#[derive(Debug)]
pub struct Packed {
    pub(super) bytes: Bytes,
    pub(super) contents: Contents,
    pub(super) data_keys: Vec<i32>,
}

impl Writer {
    pub fn new() -> io::Result<Self> {
        let mut encoder = Encoder::new(Vec::new(), COMPRESSION_LEVEL)?;
        // Lets `zstd -t` find damage without the manifest.
        encoder.include_checksum(true)?;
        Ok(Self {
            encoder,
            contents: Contents::default(),
            data_keys: BTreeSet::new(),
        })
    }

    pub fn push(&mut self, record: &Record) -> io::Result<()> {
        let mut line = serde_json::to_vec(record)?;
        line.push(b'\n');
        self.encoder.write_all(&line)?;
        self.contents.count(record);
        self.data_keys.extend(record.data_keys());
        Ok(())
    }

    pub fn finish(self) -> io::Result<Packed> {
        let bytes = Bytes::from(self.encoder.finish()?);
        let contents = Contents {
            bytes: bytes.len() as i64,
            sha256: checksum(&bytes),
            ..self.contents
        };
        Ok(Packed {
            bytes,
            contents,
            data_keys: self.data_keys.into_iter().collect(),
        })
    }
}

pub(super) fn checksum(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}

/// The records of an object. It ends after the first error.
pub struct Reader {
    name: String,
    lines: Option<BufReader<Decoder<'static, Cursor<Bytes>>>>,
    line: Vec<u8>,
    number: usize,
}

impl Reader {
    /// `name` is for messages.
    pub fn new(name: &str, bytes: Bytes) -> io::Result<Self> {
        let lines = Some(BufReader::new(Decoder::with_buffer(Cursor::new(bytes))?));
        Ok(Self {
            name: name.to_owned(),
            lines,
            line: Vec::new(),
            number: 0,
        })
    }
}

impl Iterator for Reader {
    type Item = Result<Record, ArchiveError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.line.clear();
        self.number += 1;
        let why = match self.lines.as_mut()?.read_until(b'\n', &mut self.line) {
            Ok(0) => return None,
            Ok(_) => match serde_json::from_slice(&self.line) {
                Ok(record) => return Some(Ok(record)),
                // The parser's message may quote the payload.
                Err(error) => format!(
                    "line {} is no delivery, from column {}",
                    self.number,
                    error.column()
                ),
            },
            Err(error) => format!("it can't be decompressed ({error})"),
        };
        self.lines = None;
        Some(Err(ArchiveError::Damaged {
            name: self.name.clone(),
            why,
        }))
    }
}
