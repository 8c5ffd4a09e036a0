//! Compresses a delivery's body before it is encrypted, because Postgres can't compress ciphertext.
//!
//! A compressed body is stored as [`MARKER`], its original size as four big-endian bytes, and the encrypted zstd frame.
//! The associated data has the format and the size, so neither can be changed, and a release that does not know the
//! format fails to decrypt it. The SQL function `hookgate.body_size` reads the same prefix as [`body_size`].
//!
//! The stored length shows how repetitive a body is. So each body is compressed alone, without its headers.

use uuid::Uuid;

use super::{Cipher, OVERHEAD, UnsealError};
use crate::unpack::run_blocking_if;

const MARKER: &[u8; 8] = b"hg-zstd1";
const PREFIX_BYTES: usize = MARKER.len() + size_of::<u32>();

/// A smaller body would save next to nothing.
const MIN_BYTES: usize = 256;
/// A larger body is not compressed, so nothing decompresses to more.
const MAX_BYTES: usize = 64 << 20;
/// A larger body takes about a millisecond or more, so another thread takes over the runtime's tasks meanwhile.
const MAX_INLINE_BYTES: usize = 256 << 10;

/// The size that an encrypted body has once it is opened. It needs no key.
pub fn body_size(sealed: &[u8]) -> usize {
    match split_prefix(sealed) {
        Some((size, _)) => size,
        None => sealed.len().saturating_sub(OVERHEAD),
    }
}

/// Compresses and encrypts a body. Returns `None` if it is too small or too large, or would not shrink.
pub(super) fn seal(cipher: &Cipher, id: Uuid, body: &[u8]) -> Option<Vec<u8>> {
    if !(MIN_BYTES..=MAX_BYTES).contains(&body.len()) {
        return None;
    }

    let frame = run_blocking_if(body.len() > MAX_INLINE_BYTES, || {
        zstd::bulk::compress(body, zstd::DEFAULT_COMPRESSION_LEVEL).ok()
    })?;
    if PREFIX_BYTES + frame.len() >= body.len() {
        return None;
    }
    seal_frame(cipher, id, &frame, body.len())
}

fn seal_frame(cipher: &Cipher, id: Uuid, frame: &[u8], size: usize) -> Option<Vec<u8>> {
    let sealed = cipher.seal(frame, &associated_data(id, size))?;
    let size = u32::try_from(size).ok()?.to_be_bytes();
    Some([MARKER.as_slice(), &size, &sealed].concat())
}

/// Decrypts and decompresses a body. Returns `None` unless it is authentic in this format. The marker alone proves
/// nothing, because an uncompressed body begins with a random nonce.
pub(super) fn open(
    cipher: &Cipher,
    id: Uuid,
    sealed: &[u8],
) -> Option<Result<Vec<u8>, UnsealError>> {
    let (size, sealed) = split_prefix(sealed)?;
    let frame = cipher.open(sealed, &associated_data(id, size)).ok()?;
    Some(decompress(&frame, size))
}

fn decompress(frame: &[u8], size: usize) -> Result<Vec<u8>, UnsealError> {
    if size > MAX_BYTES {
        return Err(UnsealError::Altered);
    }

    let body = run_blocking_if(size > MAX_INLINE_BYTES, || {
        zstd::bulk::decompress(frame, size)
    });
    body.ok()
        .filter(|body| body.len() == size)
        .ok_or(UnsealError::Altered)
}

/// Returns the original size, and what follows the prefix.
fn split_prefix(sealed: &[u8]) -> Option<(usize, &[u8])> {
    let (size, rest) = sealed.strip_prefix(MARKER)?.split_first_chunk()?;
    Some((u32::from_be_bytes(*size) as usize, rest))
}

fn associated_data(id: Uuid, size: usize) -> String {
    format!("{id}/body/zstd/{size}")
}

#[cfg(test)]
mod tests;
