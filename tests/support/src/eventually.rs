//! Polls until a condition is true.

use std::fmt::Debug;
use std::time::Duration;

use tokio::time::Instant;

/// How long a test waits for something that must happen. Only a failing test should reach it.
pub const TIME_LIMIT: Duration = Duration::from_secs(60);
/// The shortest and the longest pause between two checks. The pause grows, because checks cost processor time.
const PAUSES: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(100));
/// A slow check, such as one that runs a command, is followed by a pause of the same length, up to this one.
const MAX_PAUSE_AFTER_SLOW_CHECK: Duration = Duration::from_millis(500);

/// Calls `look` until it returns `expected`. At the deadline, fails with the last value.
pub async fn eventually<T: PartialEq + Debug>(what: &str, expected: T, look: impl AsyncFn() -> T) {
    let mut checked_at = Instant::now();
    let mut seen = look().await;
    let began = Instant::now();
    while seen != expected {
        assert!(
            began.elapsed() < TIME_LIMIT,
            "{what}: expected {expected:?}, saw {seen:?}"
        );

        let usual_pause = (began.elapsed() / 5).clamp(PAUSES.0, PAUSES.1);
        let check_time = checked_at.elapsed().min(MAX_PAUSE_AFTER_SLOW_CHECK);
        tokio::time::sleep(usual_pause.max(check_time)).await;

        checked_at = Instant::now();
        seen = look().await;
    }
}
