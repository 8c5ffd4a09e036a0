//! Caches which subscriptions are paused, so that this worker starts none of their jobs.
//!
//! The claim's own query leaves paused subscriptions out. But a lane may have been claimed before the pause, and each
//! settle starts the lane's next job. That is the busiest statement, and pauses change rarely, so it does not query
//! them. Instead, the worker keeps this list, and reads it again when the registry's counters change.

use std::collections::HashSet;
use std::sync::{PoisonError, RwLock};

#[derive(Debug, Default)]
pub(super) struct Paused(RwLock<Known>);

#[derive(Debug, Default)]
struct Known {
    /// The registry's generation and its count of pauses.
    at: Option<(i64, i64)>,
    subscriptions: HashSet<i32>,
}

impl Paused {
    /// Whether the list was read at these counters. A new generation may have added subscriptions that start paused.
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
