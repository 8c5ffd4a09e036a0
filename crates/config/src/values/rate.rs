//! Parses and formats rates such as `"100/s"`, `"600/m"`, `"1000/h"`.

use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::values::text::TextVisitor;

const UNITS: [(&str, u64); 3] = [("s", 1), ("m", 60), ("h", 3600)];

/// A rate limit: how many jobs or requests are allowed per period.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rate {
    /// The number of jobs or requests.
    pub jobs: u32,
    /// The length of the period.
    pub per: Duration,
}

impl Rate {
    /// Reads a whole number, a slash and s, m or h. The error describes the expected format.
    pub fn parse(text: &str) -> Result<Self, String> {
        let refused = || {
            format!(
                "`{text}` is not a rate: write a whole number, a slash and s, m or h, as in \"100/s\""
            )
        };
        let (jobs, unit) = text.split_once('/').ok_or_else(refused)?;
        let (_, seconds) = UNITS
            .iter()
            .find(|(name, _)| *name == unit.trim())
            .ok_or_else(refused)?;
        let jobs = jobs.trim_end();
        if jobs.is_empty() || !jobs.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(refused());
        }
        Ok(Self {
            jobs: jobs.parse().map_err(|_| refused())?,
            per: Duration::from_secs(*seconds),
        })
    }
}

impl Serialize for Rate {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let unit = UNITS
            .iter()
            .find(|(_, seconds)| self.per.as_secs() == *seconds)
            .map_or("s", |(unit, _)| unit);
        out.serialize_str(&format!("{}/{unit}", self.jobs))
    }
}

impl<'de> Deserialize<'de> for Rate {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        input.deserialize_any(TextVisitor {
            expected: "a rate in quotes with its unit, as in \"100/s\"",
            parse: Self::parse,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_printed_as_it_is_written() {
        for text in ["100/s", "600/m", "1000/h"] {
            assert_eq!(
                serde_json::to_value(Rate::parse(text).unwrap()).unwrap(),
                text
            );
        }
        assert_eq!(
            Rate::parse("2 / m").unwrap(),
            Rate {
                jobs: 2,
                per: Duration::from_secs(60)
            }
        );
    }

    #[test]
    fn invalid_rate_is_rejected_with_an_example() {
        for text in [
            "",
            "100",
            "/s",
            "100/",
            "100/d",
            "-1/s",
            "1.5/s",
            "+1/s",
            "99999999999/s",
            "100/ſ",
        ] {
            assert!(
                Rate::parse(text).unwrap_err().contains("as in \"100/s\""),
                "{text}"
            );
        }
    }
}
