//! Percent-encoding, for URLs, forms and headers.

use std::fmt::Write;

/// Percent-encodes every byte that `is_kept` does not accept.
pub fn percent_encoded(text: &str, is_kept: fn(&u8) -> bool) -> String {
    text.bytes().fold(String::with_capacity(text.len()), |mut encoded, byte| {
        if is_kept(&byte) {
            encoded.push(char::from(byte));
        } else {
            let _ = write!(encoded, "%{byte:02X}");
        }
        encoded
    })
}

/// Encodes a name or value of a form: appendix B. Some servers don't decode a client's secret, so no more is encoded than
/// must be.
pub fn form_encoded(text: &str) -> String {
    percent_encoded(text, |byte| byte.is_ascii_alphanumeric() || b"-._~* ".contains(byte)).replace(' ', "+")
}
