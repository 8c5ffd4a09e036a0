//! Text for messages and logs.

/// Whether a character can disguise the content of a line. Control characters can move a terminal's cursor, and
/// bidirectional formatting characters can reverse the displayed text.
pub fn misleads(c: char) -> bool {
    c.is_control() || matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Formats a count with the singular or plural wording: `1 job is`, `2 jobs are`.
pub fn counted(count: impl ToString, one: &str, many: &str) -> String {
    let count = count.to_string();
    format!("{count} {}", if count == "1" { one } else { many })
}
