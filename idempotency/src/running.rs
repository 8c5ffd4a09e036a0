//! The keys that this process is working on.
//!
//! This list only saves work: a second request with the same key in this process is refused without a database
//! connection. The database table remains the authority on which request owns a key.

use std::collections::HashSet;
use std::sync::{Arc, Mutex, PoisonError};

use uuid::Uuid;

#[derive(Debug, Default)]
pub(crate) struct Running(Mutex<HashSet<Uuid>>);

impl Running {
    pub(crate) fn has(&self, id: Uuid) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).contains(&id)
    }

    /// Marks a claimed key until the mark is dropped.
    pub(crate) fn mark(self: &Arc<Self>, id: Uuid) -> Mark {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(id);
        Mark { running: self.clone(), id }
    }
}

#[derive(Debug)]
pub(crate) struct Mark {
    running: Arc<Running>,
    id: Uuid,
}

impl Drop for Mark {
    fn drop(&mut self) {
        self.running.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.id);
    }
}
