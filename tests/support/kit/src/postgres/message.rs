//! Reads and writes the messages of the Postgres protocol, as far as the session pool needs them.
//! <https://www.postgresql.org/docs/current/protocol-message-formats.html>

use std::io::{self, BufReader, Read};
use std::os::unix::net::UnixStream;

// Sent by the client.
pub(super) const BIND: u8 = b'B';
pub(super) const CLOSE: u8 = b'C';
pub(super) const DESCRIBE: u8 = b'D';
pub(super) const PARSE: u8 = b'P';
pub(super) const QUERY: u8 = b'Q';
pub(super) const SYNC: u8 = b'S';
pub(super) const TERMINATE: u8 = b'X';

// Sent by the server.
pub(super) const COMMAND_COMPLETE: u8 = b'C';
pub(super) const ERROR: u8 = b'E';
pub(super) const PARSE_COMPLETE: u8 = b'1';
pub(super) const READY: u8 = b'Z';

/// Reads a message's length and body. The first message of a connection has nothing else.
pub(super) fn read_body(from: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    from.read_exact(&mut length)?;

    let mut body = vec![0; (u32::from_be_bytes(length) as usize).saturating_sub(4)];
    from.read_exact(&mut body)?;
    Ok(body)
}

/// Reads a message, and returns its type and body.
pub(super) fn read(from: &mut BufReader<&UnixStream>) -> io::Result<(u8, Vec<u8>)> {
    let mut kind = [0];
    from.read_exact(&mut kind)?;
    Ok((kind[0], read_body(from)?))
}

/// Whether [`read`] can return without waiting.
pub(super) fn is_buffered(from: &BufReader<&UnixStream>) -> bool {
    match *from.buffer() {
        [_, a, b, c, d, ..] => from.buffer().len() > u32::from_be_bytes([a, b, c, d]) as usize,
        _ => false,
    }
}

pub(super) fn write_body(to: &mut Vec<u8>, body: &[u8]) {
    let length = u32::try_from(body.len() + 4).expect("a message below 4 GB");
    to.extend_from_slice(&length.to_be_bytes());
    to.extend_from_slice(body);
}

pub(super) fn write(to: &mut Vec<u8>, kind: u8, body: &[u8]) {
    to.push(kind);
    write_body(to, body);
}

/// Splits `bytes` after the zero that ends its first string.
pub(super) fn split_string(bytes: &[u8]) -> (&[u8], &[u8]) {
    let end = bytes
        .iter()
        .position(|byte| *byte == 0)
        .map_or(bytes.len(), |zero| zero + 1);
    bytes.split_at(end)
}
