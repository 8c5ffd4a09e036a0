//! Tracks the idempotency keys of the requests that this process is handling.
//!
//! This is only an optimisation: it lets the process refuse a concurrent duplicate without a database connection. The
//! database still decides which request owns a key.

use std::collections::HashSet;
use std::sync::{Arc, Mutex, PoisonError};

use uuid::Uuid;

#[derive(Debug, Default)]
pub(crate) struct Running(Mutex<HashSet<Uuid>>);

impl Running {
    pub(crate) fn has(&self, id: Uuid) -> bool {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .contains(&id)
    }

    /// Lists the key `id` as in use until the returned guard is dropped.
    pub(crate) fn register(self: &Arc<Self>, id: Uuid) -> RunningGuard {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(id);
        RunningGuard {
            running: self.clone(),
            id,
        }
    }
}

#[derive(Debug)]
pub(crate) struct RunningGuard {
    running: Arc<Running>,
    id: Uuid,
}

impl Drop for RunningGuard {
    fn drop(&mut self) {
        self.running
            .0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .remove(&self.id);
    }
}
