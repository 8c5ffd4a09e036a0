//! Formats a number with a singular or plural noun, for messages to the user.

/// Formats a count with the singular or plural wording: `1 job is`, `2 jobs are`.
pub(crate) fn counted(count: impl ToString, one: &str, many: &str) -> String {
    let count = count.to_string();
    format!("{count} {}", if count == "1" { one } else { many })
}
