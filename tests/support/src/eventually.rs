//! Polls until a condition is true.

use std::fmt::Debug;
use std::time::Duration;

/// The timeout for a condition to become true. Only a failing test should reach it.
const TIME_LIMIT: Duration = Duration::from_secs(60);
/// The shortest and the longest pause between two checks. The pause grows, because checks cost processor time.
const PAUSES: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(100));

/// Calls `look` until it returns `expected`. At the deadline, fails with the last value.
pub async fn eventually<T: PartialEq + Debug>(what: &str, expected: T, look: impl AsyncFn() -> T) {
    let mut seen = look().await;
    let began = tokio::time::Instant::now();
    while seen != expected {
        assert!(
            began.elapsed() < TIME_LIMIT,
            "{what}: expected {expected:?}, saw {seen:?}"
        );
        tokio::time::sleep((began.elapsed() / 5).clamp(PAUSES.0, PAUSES.1)).await;
        seen = look().await;
    }
}
