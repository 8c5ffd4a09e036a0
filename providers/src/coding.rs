//! Decompresses bodies as their `Content-Encoding` says.

use std::borrow::Cow;
use std::io::{self, ErrorKind, Read, Write};

use brotli_decompressor::{BrotliDecompressStream, BrotliResult, BrotliState, StandardAlloc};
use flate2::bufread::{DeflateDecoder, GzDecoder, ZlibDecoder};
use ruzstd::decoding::StreamingDecoder;

use crate::{Headers, Provider, Reject, Request};

/// The largest decoded body in bytes. The limit is needed because ten kilobytes can expand to ten gigabytes.
pub const MAX_DECODED: usize = 64 << 20;

/// The maximum zstd window size, in bytes. RFC 9659 sets this limit for HTTP.
const ZSTD_WINDOW: u64 = 8 << 20;

/// How a body is compressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Coding {
    /// Not compressed.
    Identity,
    /// `gzip`.
    Gzip,
    /// `deflate`: the zlib format, or raw deflate, which some senders use under this name.
    Deflate,
    /// `br`.
    Brotli,
    /// `zstd`.
    Zstd,
}

/// Whether a signature covers the body before or after compression. This matters only for a compressed body.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Deserialize, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum SignedForm {
    /// The compressed body, as it is sent.
    Received,
    /// The body before compression.
    Decoded,
}

impl Coding {
    /// The supported codings, as a value for `Accept-Encoding`.
    pub const ACCEPTED: &str = "gzip, deflate, br, zstd";

    /// Parses `Content-Encoding`. Returns `None` for an unknown encoding or for several encodings, as in `gzip, gzip`.
    /// No provider compresses a body twice, and accepting that would let an attacker's small body expand much further.
    pub fn of(headers: &Headers) -> Option<Self> {
        let lines = headers
            .iter()
            .filter(|(name, _)| *name == "content-encoding");
        let listed = lines
            .flat_map(|(_, value)| value.split(|byte| *byte == b','))
            .map(<[u8]>::trim_ascii);
        let mut codings = listed
            .map(<[u8]>::to_ascii_lowercase)
            .filter(|name| !is_none(name));
        match (codings.next().as_deref(), codings.next()) {
            (None, _) => Some(Self::Identity),
            (Some(b"gzip" | b"x-gzip"), None) => Some(Self::Gzip),
            (Some(b"deflate"), None) => Some(Self::Deflate),
            (Some(b"br"), None) => Some(Self::Brotli),
            (Some(b"zstd"), None) => Some(Self::Zstd),
            _ => None,
        }
    }

    /// Decodes the body. `None` if it is damaged, has trailing data, or decodes to more than `most` bytes.
    pub fn decode(self, body: &[u8], most: usize) -> Option<Cow<'_, [u8]>> {
        if self == Self::Identity {
            return Some(Cow::Borrowed(body));
        }
        let (plain, is_whole) = self.read(body, most);
        is_whole.then_some(Cow::Owned(plain))
    }

    /// Decodes the beginning of a body that may be incomplete, up to `most` bytes.
    pub fn decode_beginning(self, body: &[u8], most: usize) -> Cow<'_, [u8]> {
        match self {
            Self::Identity => Cow::Borrowed(&body[..body.len().min(most)]),
            coded => Cow::Owned(coded.read(body, most).0),
        }
    }

    /// How many bytes the body decodes to, without keeping them. Counting ends at `most`, or where the body is damaged.
    pub fn decoded_len(self, body: &[u8], most: usize) -> usize {
        let mut counter = Counter(0);
        self.copy(body, most, &mut counter);
        counter.0.min(most)
    }

    /// Decompresses up to `most` bytes. Returns the output and whether it is complete.
    fn read(self, body: &[u8], most: usize) -> (Vec<u8>, bool) {
        let mut plain = Vec::new();
        let is_whole = self.copy(body, most, &mut plain);
        plain.truncate(most);
        (plain, is_whole)
    }

    /// Writes up to one byte more than `most` to `out`. Returns whether that is the whole body, within the limit.
    fn copy(self, body: &[u8], most: usize, out: &mut impl Write) -> bool {
        match self {
            Self::Identity => copy(body, most, out, |rest| rest),
            Self::Gzip => copy(GzDecoder::new(body), most, out, GzDecoder::into_inner),
            // Distinguish zlib from raw deflate by the first byte. A zlib stream starts with a byte that means
            // "deflate, with a window of up to 32 kB".
            Self::Deflate if body.first().is_some_and(|first| first & 0x8f == 8) => {
                copy(ZlibDecoder::new(body), most, out, ZlibDecoder::into_inner)
            }
            Self::Deflate => copy(
                DeflateDecoder::new(body),
                most,
                out,
                DeflateDecoder::into_inner,
            ),
            Self::Brotli => copy(Brotli::new(body), most, out, |decoder| &body[decoder.at..]),
            Self::Zstd => match StreamingDecoder::new_with_max_window_size(body, ZSTD_WINDOW) {
                Ok(decoder) => copy(decoder, most, out, StreamingDecoder::into_inner),
                Err(_) => false,
            },
        }
    }
}

/// Counts the bytes that are written to it.
struct Counter(usize);

impl Write for Counter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A Brotli reader that tracks how much input it has consumed, which the Brotli library's reader does not report.
struct Brotli<'b> {
    body: &'b [u8],
    at: usize,
    is_done: bool,
    state: BrotliState<StandardAlloc, StandardAlloc, StandardAlloc>,
}

impl<'b> Brotli<'b> {
    fn new(body: &'b [u8]) -> Self {
        let memory = StandardAlloc::default;
        // Strict mode rejects the large-window extension, which allows 1 GB windows and is not part of the `br`
        // encoding.
        Self {
            body,
            at: 0,
            is_done: false,
            state: BrotliState::new_strict(memory(), memory(), memory()),
        }
    }
}

impl Read for Brotli<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.is_done {
            return Ok(0);
        }
        let mut left = self.body.len() - self.at;
        let mut room = out.len();
        let mut written = 0;
        let body = self.body;
        let at = &mut self.at;
        let state = &mut self.state;
        let result = BrotliDecompressStream(
            &mut left,
            at,
            body,
            &mut room,
            &mut written,
            out,
            &mut 0,
            state,
        );
        self.is_done = matches!(result, BrotliResult::ResultSuccess);
        match result {
            BrotliResult::ResultFailure => Err(ErrorKind::InvalidData.into()),
            BrotliResult::NeedsMoreInput if written == 0 => Err(ErrorKind::UnexpectedEof.into()),
            _ => Ok(written),
        }
    }
}

/// Returns whether a `Content-Encoding` value means "not compressed". This includes `utf-8`, which some senders put in
/// the header by mistake: <https://github.com/Strider-CD/strider/issues/1021>.
fn is_none(name: &[u8]) -> bool {
    matches!(name, b"" | b"identity" | b"utf-8" | b"utf8")
}

/// Copies what `decoder` gives, up to one byte more than `most`. Returns true if the stream ended within the limit and has no
/// trailing data. Trailing data is rejected because decoders disagree on how to handle it, so two programs could read
/// different content from the same body.
fn copy<'b, D: Read>(
    mut decoder: D,
    most: usize,
    out: &mut impl Write,
    rest: impl FnOnce(D) -> &'b [u8],
) -> bool {
    let copied = io::copy(
        &mut decoder.by_ref().take((most as u64).saturating_add(1)),
        out,
    );
    copied.is_ok_and(|bytes| bytes <= most as u64) && rest(decoder).is_empty()
}

/// Returns the decompressed body, or the body as received if it can't be decompressed.
pub fn decoded<'r>(request: &Request<'r>) -> Cow<'r, [u8]> {
    let plain =
        Coding::of(request.headers).and_then(|coding| coding.decode(request.body, MAX_DECODED));
    plain.unwrap_or(Cow::Borrowed(request.body))
}

impl Provider {
    /// Returns the body that the provider signed: either as received or decompressed.
    pub(crate) fn signed_body<'r>(&self, request: &Request<'r>) -> Result<Cow<'r, [u8]>, Reject> {
        match self.signed {
            SignedForm::Received => Ok(Cow::Borrowed(request.body)),
            SignedForm::Decoded => {
                let coding = Coding::of(request.headers).ok_or(Reject::BodyUndecodable)?;
                coding
                    .decode(request.body, MAX_DECODED)
                    .ok_or(Reject::BodyUndecodable)
            }
        }
    }
}
