//! Decides when a script has run for too long.

use std::cell::Cell;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// The processor time and the steps of one run. The engine asks it after every 10,000 calls and jumps.
pub(super) struct Clock {
    limit: Duration,
    /// `None` while hookgate's own JavaScript is loaded.
    deadline: Cell<Option<Duration>>,
    is_over: Cell<bool>,
    ticks: Cell<u64>,
    max_ticks: Cell<u64>,
}

impl Clock {
    pub(super) fn new(limit: Duration) -> Self {
        Self {
            limit,
            deadline: None.into(),
            is_over: false.into(),
            ticks: 0.into(),
            max_ticks: u64::MAX.into(),
        }
    }

    pub(super) fn start(&self) {
        self.deadline
            .set(Some(thread_time().saturating_add(self.limit)));
        self.is_over.set(false);
        self.ticks.set(0);
    }

    /// Whether the script must stop.
    pub(super) fn tick(&self) -> bool {
        self.ticks.set(self.ticks.get() + 1);
        if self
            .deadline
            .get()
            .is_some_and(|deadline| thread_time() > deadline)
        {
            self.is_over.set(true);
        }
        self.is_over() || self.ticks.get() > self.max_ticks.get()
    }

    pub(super) fn is_over(&self) -> bool {
        self.is_over.get()
    }

    /// Runs `again`, and stops it once it has taken many times the steps that were taken so far. Unlike time, steps are
    /// the same in every attempt.
    pub(super) fn with_step_limit<T>(&self, again: impl FnOnce() -> T) -> T {
        self.max_ticks.set(self.ticks.get() * 10 + 10);
        let result = again();
        self.max_ticks.set(u64::MAX);
        result
    }
}

/// The processor time that this thread has used. It stands still while the thread waits for a processor.
fn thread_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime)
        .try_into()
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_time_limit_counts_cpu_time_but_not_sleep() {
        let clock = Clock::new(Duration::from_millis(20));
        clock.start();
        std::thread::sleep(Duration::from_millis(40));
        assert!(!clock.tick());
        assert!((0..1_000_000_000).any(|_| clock.tick()));
    }
}
