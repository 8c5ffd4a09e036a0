//! Parses and formats byte sizes such as `"512kB"`, `"25MB"`, `"1GB"`. As in Postgres, a kB is 1024 bytes.

use serde::{Deserializer, Serialize, Serializer};

use crate::values::text::TextVisitor;

const UNITS: [(&str, usize); 4] = [("GB", 1 << 30), ("MB", 1 << 20), ("kB", 1 << 10), ("B", 1)];

/// Parses a size such as `25MB` into a number of bytes. The error describes the expected format.
pub fn parse(text: &str) -> Result<usize, String> {
    let refused = || {
        format!("`{text}` is not a size: write a whole number and B, kB, MB or GB, as in \"25MB\"")
    };
    let digits = text
        .find(|c: char| !c.is_ascii_digit())
        .unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let (_, bytes) = UNITS
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case(unit.trim_start()))
        .ok_or_else(refused)?;
    let number: usize = number.parse().map_err(|_| refused())?;
    number.checked_mul(*bytes).ok_or_else(refused)
}

/// Formats a size in the notation that [`parse`] reads.
pub fn show(bytes: usize) -> String {
    let (unit, size) = UNITS
        .iter()
        .find(|(_, size)| bytes >= *size && bytes.is_multiple_of(*size))
        .unwrap_or(&("B", 1));
    format!("{}{unit}", bytes / size)
}

pub(crate) fn serialize<S: Serializer>(bytes: &usize, out: S) -> Result<S::Ok, S::Error> {
    out.serialize_str(&show(*bytes))
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<usize, D::Error> {
    input.deserialize_any(TextVisitor {
        expected: "a size in quotes with its unit, as in \"25MB\"",
        parse,
    })
}

pub(crate) fn serialize_optional<S: Serializer>(
    bytes: &Option<usize>,
    out: S,
) -> Result<S::Ok, S::Error> {
    bytes.map(show).serialize(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_is_printed_as_it_is_written() {
        for text in ["0B", "100B", "512kB", "25MB", "2GB", "1025B"] {
            assert_eq!(show(parse(text).unwrap()), text);
        }
        assert_eq!(parse("25 mb").unwrap(), 25 * 1024 * 1024);
    }

    #[test]
    fn invalid_size_is_rejected_with_an_example() {
        for text in [
            "",
            "25",
            "MB",
            "25 acres",
            "-1MB",
            "1.5GB",
            "99999999999999GB",
        ] {
            assert!(
                parse(text).unwrap_err().contains("as in \"25MB\""),
                "{text}"
            );
        }
    }
}
