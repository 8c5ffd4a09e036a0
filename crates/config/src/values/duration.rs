//! Parses and formats durations such as `"2500ms"`, `"30s"`, `"15m"`, `"1h"`, `"30d"`.

use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::values::text::TextVisitor;

/// Each unit with its length in milliseconds. The largest unit comes first, because printing uses the first unit that
/// divides the duration evenly.
const UNITS: [(&str, u64); 5] = [
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1_000),
    ("ms", 1),
];

/// Reads a whole number and a unit. The error describes the expected format.
pub fn parse(text: &str) -> Result<Duration, String> {
    let refused = || {
        format!(
            "`{text}` is not a duration: write a whole number and ms, s, m, h or d, as in \"30s\""
        )
    };
    let digits = text
        .find(|c: char| !c.is_ascii_digit())
        .unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let (_, millis) = UNITS
        .iter()
        .find(|(name, _)| *name == unit.trim_start())
        .ok_or_else(refused)?;
    let number: u64 = number.parse().map_err(|_| refused())?;
    number
        .checked_mul(*millis)
        .map(Duration::from_millis)
        .ok_or_else(refused)
}

/// Writes a duration in the format that [`parse`] reads, to the millisecond.
pub fn show(duration: Duration) -> String {
    let millis = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let (unit, size) = UNITS
        .iter()
        .find(|(_, size)| millis >= *size && millis.is_multiple_of(*size))
        .unwrap_or(&("s", 1_000));
    format!("{}{unit}", millis / size)
}

pub(crate) fn serialize<S: Serializer>(duration: &Duration, out: S) -> Result<S::Ok, S::Error> {
    out.serialize_str(&show(*duration))
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Duration, D::Error> {
    input.deserialize_any(TextVisitor {
        expected: "a duration in quotes with its unit, as in \"30s\"",
        parse,
    })
}

/// A duration as it is written.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Text(#[serde(with = "self")] pub(crate) Duration);

pub(crate) fn optional<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Duration>, D::Error> {
    deserialize(input).map(Some)
}

pub(crate) fn list<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<Duration>, D::Error> {
    Ok(Vec::<Text>::deserialize(input)?
        .into_iter()
        .map(|Text(one)| one)
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_printed_as_it_is_written() {
        for text in ["2500ms", "30s", "15m", "1h", "30d", "90s", "0s"] {
            assert_eq!(show(parse(text).unwrap()), text);
        }
        assert_eq!(show(parse("60s").unwrap()), "1m");
    }

    #[test]
    fn invalid_duration_is_rejected_with_an_example() {
        for text in [
            "",
            "30",
            "s",
            "30 parsecs",
            "-1s",
            "1.5h",
            "99999999999999999999d",
            "30ſ",
        ] {
            assert!(parse(text).unwrap_err().contains("as in \"30s\""), "{text}");
        }
    }
}
