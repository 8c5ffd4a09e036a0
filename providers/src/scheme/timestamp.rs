//! Reads times in the formats that senders use.

use chrono::{DateTime, NaiveDateTime, SecondsFormat};

use super::Clock;
use crate::{Locate, Reject};

/// The location and format of a request's timestamp, and how far the timestamp may be from the gateway's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timestamp {
    /// The location of the time.
    pub at: Locate,
    /// The format of the time.
    pub unit: Unit,
    /// The timestamp's maximum age in seconds, inclusive. The same limit applies to future timestamps, unless `ahead_s`
    /// is greater.
    pub tolerance_s: u32,
    /// How many seconds a timestamp may be in the future, inclusive. Has no effect unless it exceeds the tolerance.
    pub ahead_s: u32,
}

/// Microseconds since the Unix epoch. `i128` is wide enough to convert any 19-digit timestamp without overflow.
pub(super) type Micros = i128;

/// The format of a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Unit {
    /// Unix seconds.
    Seconds,
    /// Unix milliseconds.
    Milliseconds,
    /// RFC 3339, with any offset and fraction.
    Rfc3339,
    /// The format of the `Date` header: `Tue, 14 Nov 2023 22:13:20 GMT`.
    #[serde(skip)]
    Rfc2822,
    /// Accepts the format of the HTTP `Date` header, or Unix seconds. Signing uses the `Date` format.
    #[serde(skip)]
    Rfc2822OrSeconds,
}

impl Timestamp {
    /// A timestamp in Unix seconds that must be within five minutes of the current time. Most senders use this form.
    pub const fn seconds(at: Locate) -> Self {
        Self {
            at,
            unit: Unit::Seconds,
            tolerance_s: 300,
            ahead_s: 0,
        }
    }

    /// A timestamp in Unix milliseconds that must be within five minutes of the current time.
    pub const fn milliseconds(at: Locate) -> Self {
        Self {
            unit: Unit::Milliseconds,
            ..Self::seconds(at)
        }
    }

    /// An RFC 3339 timestamp that must be within five minutes of the current time.
    pub const fn rfc3339(at: Locate) -> Self {
        Self {
            unit: Unit::Rfc3339,
            ..Self::seconds(at)
        }
    }

    /// Sets how many seconds the timestamp may differ from the current time.
    pub const fn within(self, tolerance_s: u32) -> Self {
        Self {
            tolerance_s,
            ..self
        }
    }

    /// Accepts times up to this many seconds in the future. Use it for providers whose own library accepts any future
    /// time.
    pub const fn ahead(self, ahead_s: u32) -> Self {
        Self { ahead_s, ..self }
    }

    /// Parses the timestamp `text` and checks that it is neither too old nor too far in the future.
    pub(crate) fn check(&self, text: &str, clock: Clock) -> Result<(), Reject> {
        self.fresh(
            self.unit
                .microseconds(text)
                .ok_or(Reject::TimestampMalformed)?,
            clock,
        )
    }

    /// Checks that `sent` is neither too old nor too far in the future.
    pub(super) fn fresh(&self, sent: Micros, clock: Clock) -> Result<(), Reject> {
        let age = i128::from(clock.now) * 1_000_000 - sent;
        let tolerance = i128::from(clock.tolerance_s.unwrap_or(self.tolerance_s)) * 1_000_000;
        let ahead = tolerance.max(i128::from(self.ahead_s) * 1_000_000);
        if age > tolerance {
            Err(Reject::TimestampTooOld)
        } else if age < -ahead {
            Err(Reject::TimestampInFuture)
        } else {
            Ok(())
        }
    }

    /// Whether the text is a valid time.
    pub(crate) fn parses(&self, text: &str) -> bool {
        self.unit.microseconds(text).is_some()
    }
}

impl Unit {
    pub(super) fn microseconds(self, text: &str) -> Option<Micros> {
        match self {
            Self::Seconds => digits(text).map(|seconds| seconds * 1_000_000),
            Self::Milliseconds => digits(text).map(|milliseconds| milliseconds * 1_000),
            Self::Rfc3339 => DateTime::parse_from_rfc3339(text)
                .ok()
                .map(|time| time.timestamp_micros().into()),
            Self::Rfc2822 => DateTime::parse_from_rfc2822(text)
                .ok()
                .map(|time| time.timestamp_micros().into()),
            Self::Rfc2822OrSeconds => Self::Seconds
                .microseconds(text)
                .or_else(|| Self::Rfc2822.microseconds(text)),
        }
    }

    /// A time (Unix seconds) in this format.
    pub(crate) fn write(self, now: i64) -> String {
        match self {
            Self::Seconds => now.to_string(),
            Self::Milliseconds => (i128::from(now) * 1_000).to_string(),
            Self::Rfc3339 => rfc3339(now),
            Self::Rfc2822 | Self::Rfc2822OrSeconds => DateTime::from_timestamp(now, 0)
                .unwrap_or_default()
                .format("%a, %d %b %Y %H:%M:%S GMT")
                .to_string(),
        }
    }
}

/// A time (Unix seconds) as RFC 3339 in UTC.
pub(crate) fn rfc3339(now: i64) -> String {
    DateTime::from_timestamp(now, 0)
        .unwrap_or_default()
        .to_rfc3339_opts(SecondsFormat::Secs, true)
}

fn digits(text: &str) -> Option<i128> {
    let plain = (1..=19).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit());
    // Parse as `u64`, which can hold any 19 digits. Parsing as `i128` takes several times as long.
    plain.then(|| text.parse::<u64>().ok().map(i128::from))?
}

/// Converts an object's version to an integer. Integers are unchanged; dates and strings with decimal seconds become
/// microseconds.
///
/// A JSON number (`is_number`) with a fraction stays in seconds, and loses the fraction. Otherwise a sender's versions
/// could end up in different units, because serializers write `1700000001.0` as the integer `1700000001`. That integer
/// would stay in seconds, while the older `1700000000.5` would become microseconds and count as newer.
pub(crate) fn version(text: &str, is_number: bool) -> Option<i64> {
    if let Ok(integer) = text.parse() {
        return Some(integer);
    }
    if is_number {
        let (whole, fraction) = text.split_once('.')?;
        return digits(fraction).and(whole.parse().ok());
    }
    match text.split_once('.') {
        Some((seconds, fraction)) if digits(seconds).is_some() && digits(fraction).is_some() => {
            decimal(seconds, fraction)
        }
        _ => date(text),
    }
}

/// Parses a date and returns microseconds since the Unix epoch. Accepts RFC 3339, and variants of it: with a space
/// instead of the `T`, without a zone (read as UTC), or with a zone such as `UTC` or `+0000`.
fn date(text: &str) -> Option<i64> {
    if let Ok(time) = DateTime::parse_from_rfc3339(text) {
        return Some(time.timestamp_micros());
    }
    let text = ["UTC", "GMT", "Z"]
        .iter()
        .find_map(|zone| text.strip_suffix(zone))
        .unwrap_or(text)
        .trim_end();
    let zoned = [
        "%Y-%m-%dT%H:%M:%S%.f%z",
        "%Y-%m-%d %H:%M:%S%.f %z",
        "%Y-%m-%d %H:%M:%S%.f%z",
    ];
    if let Some(time) = zoned
        .iter()
        .find_map(|form| DateTime::parse_from_str(text, form).ok())
    {
        return Some(time.timestamp_micros());
    }
    let plain = ["%Y-%m-%dT%H:%M:%S%.f", "%Y-%m-%d %H:%M:%S%.f"];
    let time = plain
        .iter()
        .find_map(|form| NaiveDateTime::parse_from_str(text, form).ok())?;
    Some(time.and_utc().timestamp_micros())
}

fn decimal(seconds: &str, fraction: &str) -> Option<i64> {
    let micros: i64 = format!("{:0<6.6}", fraction).parse().ok()?;
    seconds
        .parse::<i64>()
        .ok()?
        .checked_mul(1_000_000)?
        .checked_add(micros)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tolerance_is_inclusive_on_both_sides() {
        let timestamp = Timestamp::seconds(Locate::Header("t"));
        assert_eq!(
            timestamp.check("1700000000", Clock::at(1_700_000_300)),
            Ok(())
        );
        assert_eq!(
            timestamp.check("1700000000", Clock::at(1_700_000_301)),
            Err(Reject::TimestampTooOld)
        );
        assert_eq!(
            timestamp.check("1700000000", Clock::at(1_699_999_700)),
            Ok(())
        );
        assert_eq!(
            timestamp.check("1700000000", Clock::at(1_699_999_699)),
            Err(Reject::TimestampInFuture)
        );
        assert_eq!(
            timestamp.check("9999999999999999999", Clock::at(i64::MIN)),
            Err(Reject::TimestampInFuture)
        );
    }

    #[test]
    fn a_timestamp_is_plain_digits() {
        for text in [
            "",
            "-1",
            "+1",
            " 1",
            "1.5",
            "1e3",
            "0x1",
            "1700000000x",
            "١٧",
            "99999999999999999999",
        ] {
            assert!(
                !Timestamp::seconds(Locate::Header("t")).parses(text),
                "{text:?}"
            );
        }
    }

    #[test]
    fn versions_keep_integers_and_turn_dates_into_microseconds() {
        assert_eq!(version("1699999990", false), Some(1_699_999_990));
        assert_eq!(version("-5", false), Some(-5));
        assert_eq!(
            version("2023-11-14T22:13:20Z", false),
            Some(1_700_000_000_000_000)
        );
        assert_eq!(
            version("2023-11-14T17:13:20.123456789-05:00", false),
            Some(1_700_000_000_123_456)
        );
        assert_eq!(
            version("1700000000.000100", false),
            Some(1_700_000_000_000_100)
        );
        assert_eq!(version("1700000000.5", false), Some(1_700_000_000_500_000));
        for text in [
            "",
            "yesterday",
            "99999999999999999999999",
            "1.",
            ".1",
            "99999999999999.5",
            "1.5e3",
        ] {
            assert_eq!(version(text, false), None, "{text:?}");
        }
    }

    /// Tests the date formats used by WooCommerce, GitLab comments and Jira.
    #[test]
    fn dates_are_read_however_their_zone_is_written() {
        let time = Some(1_490_210_888_000_000);
        for text in [
            "2017-03-22T19:28:08Z",
            "2017-03-22T19:28:08",
            "2017-03-22 19:28:08",
            "2017-03-22 19:28:08 UTC",
            "2017-03-22 19:28:08 +0000",
            "2017-03-22T21:28:08.000+0200",
            "2017-03-22 14:28:08 -0500",
        ] {
            assert_eq!(version(text, false), time, "{text}");
        }
        for text in [
            "2017-03-22",
            "2017-03-22 19:28",
            "2017-03-22 19:28:08 CET",
            "22/03/2017 19:28:08",
            "UTC",
        ] {
            assert_eq!(version(text, false), None, "{text}");
        }
    }

    /// Serializers write 1700000001.0 as `1700000001`, so versions with and without a fraction must use the same unit.
    #[test]
    fn fractional_version_is_truncated_to_the_same_unit_as_an_integer() {
        assert_eq!(version("1700000000.5", true), Some(1_700_000_000));
        assert_eq!(version("1700000001", true), Some(1_700_000_001));
        assert_eq!(version("-1.25", true), Some(-1));
        for text in ["1.7e9", "1.5e3", "true", "99999999999999999999.5"] {
            assert_eq!(version(text, true), None, "{text:?}");
        }
    }
}
