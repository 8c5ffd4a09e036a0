//! Times as providers' APIs write them.

use chrono::{DateTime, NaiveDateTime, SecondsFormat, Utc};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// A time in RFC 3339. One without a zone, as some providers' examples have it, is read as UTC.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timestamp(pub(crate) DateTime<Utc>);

impl std::fmt::Display for Timestamp {
    /// Ends in `Z`, because not every API takes `+00:00`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0.to_rfc3339_opts(SecondsFormat::Millis, true))
    }
}

impl Serialize for Timestamp {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Timestamp {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let text = String::deserialize(input)?;
        let without_zone = |_| {
            text.replacen(' ', "T", 1)
                .parse::<NaiveDateTime>()
                .map(|time| time.and_utc())
        };
        text.parse::<DateTime<Utc>>()
            .or_else(without_zone)
            .map(Self)
            .map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_read_with_any_zone_or_none_and_written_in_utc() {
        let read = |text: &str| {
            serde_json::from_value::<Timestamp>(text.into())
                .ok()
                .map(|time| time.to_string())
        };
        for text in [
            "2026-04-28T22:05:31.093+02:00",
            "2026-04-28T20:05:31.093726",
            "2026-04-28 20:05:31.093",
        ] {
            assert_eq!(
                read(text).as_deref(),
                Some("2026-04-28T20:05:31.093Z"),
                "{text}"
            );
        }
        assert_eq!(read("yesterday"), None);
    }
}
