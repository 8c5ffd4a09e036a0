//! Decompresses bodies.

use crate::{Coding, Request};

/// The maximum size of a decompressed body. Real bodies are smaller, while a malicious one can expand to gigabytes.
const MAX_UNPACKED_BYTES: usize = 16 << 20;

/// Decompresses the body. gzip and zlib are detected by their magic bytes. For other formats, the `Content-Encoding`
/// header decides.
pub(super) fn unpacked(request: &Request<'_>) -> Option<Vec<u8>> {
    let coding = match request.body {
        [0x1f, 0x8b, ..] => Coding::Gzip,
        [0x78, ..] => Coding::Deflate,
        _ => Coding::of(request.headers).filter(|coding| *coding != Coding::Identity)?,
    };
    coding
        .decode(request.body, MAX_UNPACKED_BYTES)
        .filter(|plain| !plain.is_empty())
        .map(Vec::from)
}
