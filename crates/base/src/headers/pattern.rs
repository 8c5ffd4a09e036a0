//! Selects headers by name, for a forward's `drop_headers` and `keep_headers` and for the flags of `listen`.

use std::str::FromStr;

use http::HeaderName;
use serde::{Deserialize, Serialize};

use crate::InvalidValue;

/// A header's name, or the beginning of names followed by `*`. It is in lower case.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct HeaderPattern(String);

impl HeaderPattern {
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// How closely the pattern describes `name`, or `None` if it does not match.
    fn specificity(&self, name: &str) -> Option<usize> {
        matches(&self.0, name).then(|| self.0.strip_suffix('*').map_or(usize::MAX, str::len))
    }
}

impl FromStr for HeaderPattern {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        let name = text.strip_suffix('*').unwrap_or(text);
        if text == "*" || !name.contains('*') && name.parse::<HeaderName>().is_ok() {
            return Ok(Self(text.to_ascii_lowercase()));
        }
        Err(InvalidValue(format!(
            "`{}` is not a header name: use letters, digits and -, and * only at the end",
            text.escape_debug()
        )))
    }
}

impl TryFrom<String> for HeaderPattern {
    type Error = InvalidValue;

    fn try_from(text: String) -> Result<Self, InvalidValue> {
        text.parse()
    }
}

/// Whether `name` matches `pattern`, both in lower case. `_` counts as `-`, as it does in CGI, WSGI and PHP.
pub(super) fn matches(pattern: &str, name: &str) -> bool {
    let (start, fits) = match pattern.strip_suffix('*') {
        Some(start) => (start, name.len() >= start.len()),
        None => (pattern, name.len() == pattern.len()),
    };
    let dashed = |byte| if byte == b'_' { b'-' } else { byte };
    fits && start
        .bytes()
        .zip(name.bytes())
        .all(|(one, other)| dashed(one) == dashed(other))
}

/// Whether the user chose to keep the header `name`, or `None` if neither list has it. The closer pattern wins, and
/// `keep` wins a tie. `Content-Encoding` always stays, because the body can't be read without it.
pub fn is_kept(name: &str, keep: &[HeaderPattern], drop: &[HeaderPattern]) -> Option<bool> {
    let closest = |patterns: &[HeaderPattern]| {
        patterns
            .iter()
            .filter_map(|pattern| pattern.specificity(name))
            .max()
    };
    let (keep, drop) = (closest(keep), closest(drop));
    keep.or(drop)
        .map(|_| keep >= drop || name == "content-encoding")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_specific_header_pattern_decides_between_keep_and_drop() {
        let list = |texts: &[&str]| {
            texts
                .iter()
                .map(|text| text.parse().unwrap())
                .collect::<Vec<_>>()
        };
        let (keep, drop) = (
            list(&["X-*", "x-a-1", "both"]),
            list(&["x_a-*", "both", "content-*"]),
        );
        let names = [
            "x-b",
            "x-a-2",
            "x_a_1",
            "both",
            "content-type",
            "content-encoding",
            "x",
        ];
        let expected = [
            Some(true),
            Some(false),
            Some(true),
            Some(true),
            Some(false),
            Some(true),
            None,
        ];
        assert_eq!(names.map(|name| is_kept(name, &keep, &drop)), expected);
        for wrong in ["", "a b", "a:", "*-id", "a**", "é"] {
            assert!(wrong.parse::<HeaderPattern>().is_err(), "{wrong}");
        }
    }
}
