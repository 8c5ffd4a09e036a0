//! Implements `Prefer: wait=N` (RFC 7240), which lets a retry wait for the original request to finish instead of
//! getting 409.
//!
//! A waiting request polls the key's state at a fixed interval, and holds no database connection in between.

use std::time::Duration;

use axum::http::HeaderMap;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the duration in the header `Prefer: wait=N`, or zero if there is none.
pub fn preferred(headers: &HeaderMap) -> Duration {
    let values = headers
        .get_all("prefer")
        .iter()
        .filter_map(|value| value.to_str().ok());
    let mut preferences = values
        .flat_map(|value| value.split([',', ';']))
        .filter_map(|one| one.split_once('='));
    let wait = preferences.find(|(name, _)| name.trim().eq_ignore_ascii_case("wait"));
    let seconds =
        wait.and_then(|(_, seconds)| seconds.trim().trim_matches('"').parse::<u32>().ok());
    Duration::from_secs(seconds.unwrap_or(0).into())
}

/// Limits how long a request waits. The first call of `pause` takes a semaphore permit, which limits how many requests
/// wait at once.
#[derive(Debug)]
pub struct Patience<'a> {
    until: Instant,
    places: &'a Semaphore,
    place: Option<SemaphorePermit<'a>>,
}

impl<'a> Patience<'a> {
    /// Sets the deadline to `wait` from now. The semaphore `places` limits how many requests can wait at once.
    pub fn new(wait: Duration, places: &'a Semaphore) -> Self {
        Self {
            until: Instant::now() + wait,
            places,
            place: None,
        }
    }

    /// Sleeps until the next poll. Returns false at once if the deadline has passed or too many requests are waiting.
    pub async fn pause(&mut self) -> bool {
        let left = self.until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return false;
        }
        if self.place.is_none() {
            self.place = self.places.try_acquire().ok();
        }
        if self.place.is_none() {
            return false;
        }
        sleep(left.min(POLL_INTERVAL)).await;
        true
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use axum::http::{HeaderMap, HeaderValue};

    use super::preferred;

    #[test]
    fn wait_is_parsed_from_the_prefer_header() {
        for (value, seconds) in [
            ("wait=5", 5),
            ("respond-async, Wait = 7", 7),
            ("wait=\"2\"", 2),
            ("wait=x", 0),
            ("waits=3", 0),
            ("", 0),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert("prefer", HeaderValue::from_static(value));
            assert_eq!(preferred(&headers), Duration::from_secs(seconds), "{value}");
        }
    }
}
