//! Formats and parses the values that several commands print or take.

use std::time::Duration;

use hookgate_store::sql::search::Stamp;
use serde::Serialize;
use serde_json::Value;

use crate::table::sanitize;

/// The current time minus `length`, in RFC 3339 for the API.
pub(crate) fn ago(length: Duration) -> Option<String> {
    let moment =
        chrono::Utc::now().checked_sub_signed(chrono::TimeDelta::from_std(length).ok()?)?;
    Some(moment.to_rfc3339_opts(chrono::SecondsFormat::Millis, true))
}

/// The query parameters that have a value.
pub(crate) fn query<const N: usize>(
    parameters: [(&'static str, Option<String>); N],
) -> Vec<(&'static str, String)> {
    parameters
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)))
        .collect()
}

pub(crate) fn at_least_one(text: &str) -> Result<usize, String> {
    text.parse()
        .ok()
        .filter(|n| *n > 0)
        .ok_or_else(|| "give a number of at least 1, or use --all".to_owned())
}

/// Formats a value as text that is safe for a terminal. `None` is the empty text.
pub fn text(value: &impl Serialize) -> String {
    match serde_json::to_value(value).unwrap_or_default() {
        Value::Null => String::new(),
        Value::String(text) => sanitize(&text),
        other => other.to_string(),
    }
}

/// Formats a time in UTC with milliseconds. `None` is the empty text.
pub(crate) fn time(time: impl Into<Option<Stamp>>) -> String {
    time.into()
        .map(|time| time.0.format("%Y-%m-%d %H:%M:%S%.3fZ").to_string())
        .unwrap_or_default()
}
