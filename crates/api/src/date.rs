//! Lets commands and requests give a date where a time is expected.

/// Turns a date such as `2026-01-31` into the time at which that day starts in UTC. Any other text is unchanged.
pub fn expand_date(text: &str) -> String {
    match text.parse::<chrono::NaiveDate>() {
        // The parser would also accept `31-01-26`, as a day in the year 31.
        Ok(date) if text.find('-') == Some(4) => format!("{date}T00:00:00Z"),
        _ => text.to_owned(),
    }
}
