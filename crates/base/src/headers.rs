//! Encodes received headers for one `bytea` column, as length-prefixed names and values. The order of the headers and
//! the exact bytes of their values are preserved.
//!
//! `jsonb` is unsuitable, because header values are bytes, names may repeat, and the order matters.

mod credentials;
mod pattern;
mod proxy_headers;

use hookgate_providers::Headers;
use http::{HeaderMap, HeaderName, HeaderValue};

pub use credentials::{is_credential, is_login, is_sensitive};
pub use pattern::{HeaderPattern, is_kept};
pub use proxy_headers::is_proxy_header;

/// The header with the id of the operation that a published message belongs to.
pub const OPERATION: &str = "hookgate-operation-id";

/// The placeholder that replaces the secret URL key before a request's path is stored. A well-formed path never
/// contains this text, because braces must be escaped in a URL. But hyper accepts unescaped braces, so a received path
/// can still contain it.
pub const URL_KEY_REMOVED: &str = "{url_key}";

/// The header with which `hookgate send` marks a sample.
pub const SAMPLE: &str = "hookgate-sample";

/// Writes each name and value after its length (u32, little endian).
pub fn encode(headers: &Headers) -> Vec<u8> {
    let mut out = Vec::with_capacity(1024);
    for (name, value) in headers.iter() {
        for part in [name.as_bytes(), value] {
            out.extend_from_slice(&(part.len() as u32).to_le_bytes());
            out.extend_from_slice(part);
        }
    }
    out
}

/// Reads what [`encode`] wrote. If the bytes are damaged, returns the headers before the damage instead of failing, so
/// that the delivery can still be shown.
pub fn decode(bytes: &[u8]) -> Headers {
    lines(bytes)
        .map(|(name, value)| (String::from_utf8_lossy(name), value))
        .collect()
}

/// Whether what [`encode`] wrote has a header with this name, which is in lower case.
pub fn contains(bytes: &[u8], name: &str) -> bool {
    lines(bytes).any(|(found, _)| found == name.as_bytes())
}

/// Like [`decode`], but borrows the names and values.
pub(crate) fn lines(mut bytes: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    std::iter::from_fn(move || {
        let (name, after_name) = split_length_prefixed(bytes)?;
        let (value, rest) = split_length_prefixed(after_name)?;
        bytes = rest;
        Some((name, value))
    })
}

/// Encodes the headers of a response, in the same format as [`encode`].
pub fn encode_map(headers: &HeaderMap) -> Vec<u8> {
    encode(
        &headers
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_bytes()))
            .collect(),
    )
}

/// Reads what [`encode_map`] wrote.
pub fn decode_map(bytes: &[u8]) -> HeaderMap {
    let mut headers = HeaderMap::with_capacity(lines(bytes).count());
    for (name, value) in lines(bytes) {
        if let (Ok(name), Ok(value)) =
            (HeaderName::from_bytes(name), HeaderValue::from_bytes(value))
        {
            headers.append(name, value);
        }
    }
    headers
}

/// Splits off the first name or value, and returns it with the remaining bytes.
fn split_length_prefixed(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk::<4>()?;
    rest.split_at_checked(u32::from_le_bytes(*length) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn headers_round_trip_through_encode_and_decode(pairs in proptest::collection::vec(("[a-z-]{1,20}", any::<Vec<u8>>()), 0..20)) {
            let mut headers = Headers::new();
            for (name, value) in &pairs {
                headers.push(name, value.as_slice());
            }
            let back = decode(&encode(&headers));
            prop_assert!(headers.iter().eq(back.iter()));
        }

        #[test]
        fn decoding_arbitrary_bytes_never_panics(bytes in any::<Vec<u8>>()) {
            decode(&bytes);
        }
    }
}
