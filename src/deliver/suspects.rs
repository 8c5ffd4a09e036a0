//! Limits suspects to one at a time in a process. A suspect is a job that will be marked dead as `poison` if its worker
//! crashes once more.
//!
//! A crash counts against every job that was running, since any of them may have caused it. These jobs are retried at
//! once and concurrently, but two suspects never run together. So only the job that causes the crashes is marked dead.
//!
//! A forward runs our own code, which can't kill its process. Its jobs are never suspects, and never poison. Pulled jobs
//! run in other processes, so their limit is one suspect in each lease.

use std::sync::Arc;

use tokio::sync::Semaphore;

use crate::handler::{Handler, Kind};

/// Creates the semaphore whose permit a suspect needs in order to run.
pub(super) fn slot() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(1))
}

/// The number of worker crashes after which a job of this handler is a suspect.
pub(super) fn threshold(handler: &Handler) -> i32 {
    match handler.kind {
        Kind::Forward => i32::MAX,
        Kind::Rust | Kind::Pull => i32::try_from(handler.policy.rescues.saturating_sub(1)).unwrap_or(i32::MAX).max(1),
    }
}
