//! Text for messages and logs.

use std::borrow::Cow;

/// Whether a character can disguise the content of a line. Control characters can move a terminal's cursor, and
/// bidirectional formatting characters can reverse the displayed text.
pub fn misleads(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Formats a count with the singular or plural wording: `1 job is`, `2 jobs are`.
pub fn counted(count: impl ToString, one: &str, many: &str) -> String {
    let count = count.to_string();
    format!("{count} {}", if count == "1" { one } else { many })
}

/// Reads bytes of an unknown encoding, which may be cut off anywhere. What is not UTF-8 is most often Latin-1.
pub fn readable(bytes: &[u8]) -> Cow<'_, str> {
    match str::from_utf8(bytes) {
        Err(error) if error.error_len().is_some() => {
            bytes.iter().copied().map(char::from).collect()
        }
        _ => String::from_utf8_lossy(bytes),
    }
}
