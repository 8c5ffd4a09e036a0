//! Limits suspects to one at a time in a process. A suspect is a job that will be marked dead as `poison` if its worker
//! crashes once more.
//!
//! A crash counts against every job that was running, since any of them may have caused it. These jobs are retried at
//! once and concurrently, but two suspects never run together. So only the job that causes the crashes is marked dead.
//!
//! A forward runs our own code, which can't kill its process. Its jobs are never suspects, and never poison. Pulled jobs
//! run in other processes, so their limit is one suspect in each lease.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::handler::{Handler, Kind};

/// Ensures that this process runs at most one job at a time that is suspected of crashing workers.
#[derive(Debug)]
pub(crate) struct Suspects(Arc<Semaphore>);

impl Default for Suspects {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(1)))
    }
}

/// A permit to run a job that is suspected of crashing workers. It is released on drop.
#[derive(Debug)]
pub(crate) struct SuspectPlace(#[expect(dead_code, reason = "held for its drop")] OwnedSemaphorePermit);

impl Suspects {
    /// Tries to acquire the permit. Returns `None` if this process is already running a job that is suspected of
    /// crashing workers.
    pub(crate) fn place(&self) -> Option<SuspectPlace> {
        Arc::clone(&self.0).try_acquire_owned().ok().map(SuspectPlace)
    }

    /// The number of worker crashes after which a job of this handler is suspected of causing them.
    pub(super) fn begin_at(&self, handler: &Handler) -> i32 {
        match handler.kind {
            Kind::Forward => i32::MAX,
            Kind::Rust | Kind::Pull => {
                i32::try_from(handler.policy.rescues.saturating_sub(1)).unwrap_or(i32::MAX).max(1)
            }
        }
    }
}
