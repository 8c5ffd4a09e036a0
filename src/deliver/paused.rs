//! Caches which subscriptions are paused, so that this worker starts none of their jobs.
//!
//! The claim query skips paused subscriptions. But a lane may have been claimed before the pause, and the statement
//! that stores a job's result also starts the lane's next job. That statement runs very often and pauses rarely change,
//! so the worker checks this cache instead. The cache is reloaded when the registry's counters change.

use std::collections::HashSet;
use std::sync::{PoisonError, RwLock};

#[derive(Debug, Default)]
pub(super) struct Paused(RwLock<Known>);

#[derive(Debug, Default)]
struct Known {
    /// The registry's version number and pause counter at the time the cache was loaded.
    at: Option<(i64, i64)>,
    subscriptions: HashSet<i32>,
}

impl Paused {
    /// Whether the cache is up to date with the registry's generation and pause counter. The generation matters because
    /// new subscriptions may be paused from the start.
    pub(super) fn is_of(&self, dates: (i64, i64)) -> bool {
        self.0.read().unwrap_or_else(PoisonError::into_inner).at == Some(dates)
    }

    pub(super) fn learn(&self, dates: (i64, i64), subscriptions: Vec<i32>) {
        let known = Known { at: Some(dates), subscriptions: subscriptions.into_iter().collect() };
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = known;
    }

    pub(super) fn covers(&self, subscription: i32) -> bool {
        self.0.read().unwrap_or_else(PoisonError::into_inner).subscriptions.contains(&subscription)
    }
}
