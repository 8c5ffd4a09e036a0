//! Polls until a condition is true.

use std::fmt::Debug;
use std::time::Duration;

use tokio::time::{Instant, Sleep};

/// How long a test waits for something that must happen. Only a failing test should reach it.
pub const TIME_LIMIT: Duration = Duration::from_secs(60);
/// The shortest and the longest pause between two checks. The pause grows, because checks cost processor time.
const PAUSES: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(100));
/// A slow check, such as one that runs a command, is followed by a pause of the same length, up to this one.
const MAX_PAUSE_AFTER_SLOW_CHECK: Duration = Duration::from_millis(500);

/// Calls `look` until it returns `expected`. At the deadline, fails with the last value.
pub async fn eventually<T: PartialEq + Debug>(what: &str, expected: T, look: impl AsyncFn() -> T) {
    let mut polling = Polling::new();
    loop {
        let seen = look().await;
        if seen == expected {
            return;
        }
        let pause = polling.pause(what, &expected, &seen);
        pause.await;
    }
}

/// The part of [`eventually`] that is not generic, and so is not compiled again for each of its thousands of callers.
struct Polling {
    checked_at: Instant,
    /// When the first check ended.
    began: Option<Instant>,
}

impl Polling {
    fn new() -> Self {
        Self {
            checked_at: Instant::now(),
            began: None,
        }
    }

    fn pause(&mut self, what: &str, expected: &dyn Debug, seen: &dyn Debug) -> Sleep {
        let waited = self.began.get_or_insert_with(Instant::now).elapsed();
        assert!(
            waited < TIME_LIMIT,
            "{what}: expected {expected:?}, saw {seen:?}"
        );

        let usual_pause = (waited / 5).clamp(PAUSES.0, PAUSES.1);
        let check_time = self.checked_at.elapsed().min(MAX_PAUSE_AFTER_SLOW_CHECK);
        self.checked_at = Instant::now() + usual_pause.max(check_time);
        tokio::time::sleep_until(self.checked_at)
    }
}
