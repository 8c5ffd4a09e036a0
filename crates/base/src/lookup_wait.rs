//! Computes how long to wait before trusting a lookup that says "not found".
//!
//! When a call times out, a forward's `lookup` or a step's `verify` asks the other system whether it took effect. That
//! system may still be processing the call. So "not found" permits a retry only once enough time has passed.

use std::time::Duration;

const MIN_DELAY: Duration = Duration::from_secs(1);

/// The time for which "not found" still proves nothing, or `None` if it can be trusted. `ago` is the number of seconds
/// between the end of the call and the moment *before* the question was asked.
pub fn left(wait: Duration, ago: f64) -> Option<Duration> {
    wait.checked_sub(seconds(ago))
        .filter(|left| !left.is_zero())
}

/// Like [`left`], but returns when to ask again. The pauses double, so that a call that was only a little late is found
/// soon.
pub fn pause(wait: Duration, ago: f64) -> Option<Duration> {
    left(wait, ago).map(|left| left.min(seconds(ago).max(MIN_DELAY)))
}

fn seconds(ago: f64) -> Duration {
    Duration::try_from_secs_f64(ago).unwrap_or_default()
}
