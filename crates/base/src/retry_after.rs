//! Reads how long a server asks its client to wait.

use std::time::Duration;

use chrono::{DateTime, Utc};
use http::header::{self, HeaderMap};

/// Reads `Retry-After`: seconds or an HTTP date (RFC 9110 section 10.2.3). `None` for anything else, and for a date in
/// the past.
pub fn retry_after(headers: &HeaderMap, now: DateTime<Utc>) -> Option<Duration> {
    let value = headers.get(header::RETRY_AFTER)?.to_str().ok()?.trim();
    if !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_digit()) {
        // A number too large for `u64` counts as the longest possible wait. The caller limits the wait.
        return Some(Duration::from_secs(value.parse().unwrap_or(u64::MAX)));
    }
    let until = DateTime::<Utc>::from(httpdate::parse_http_date(value).ok()?);
    (until - now).to_std().ok()
}
