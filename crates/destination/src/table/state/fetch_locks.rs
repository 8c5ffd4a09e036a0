//! Lets one job at a time fetch an object, so that the concurrent events of a burst share a request. This only saves
//! requests: correctness comes from the row's revision.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use hookgate_base::locked;
use hookgate_base::state_table::RowKey;
use tokio::time::Instant;

/// Holds the time at which the last fetch began whose result is in the table.
type FetchLock = Arc<tokio::sync::Mutex<Option<Instant>>>;

#[derive(Default)]
pub(super) struct FetchLocks(Mutex<HashMap<RowKey, FetchLock>>);

impl FetchLocks {
    /// Also removes the locks that no job uses, so the forward's `concurrency` limits their number.
    pub(super) fn get(&self, key: &RowKey) -> FetchLock {
        let mut locks = locked(&self.0);
        let lock = Arc::clone(locks.entry(key.clone()).or_default());
        locks.retain(|_, lock| Arc::strong_count(lock) > 1);
        lock
    }
}
