//! Limits suspects to one at a time in a process. A suspect is a job that will be marked dead as `poison` if its worker
//! crashes once more.
//!
//! A crash counts against every job that was running, since any of them may have caused it. These jobs are retried at
//! once and concurrently, until they become suspects. Suspects run one at a time, so the next crash counts against only
//! one of them. That way, only the job that causes the crashes is marked dead.
//!
//! A forward runs only hookgate's own code, which can't crash the process, so its jobs are never suspects.
//! A pull handler's jobs run in other processes, so the limit there is one suspect in each claim request.
//!
//! Running all interrupted jobs one by one after the first crash would take minutes, and the cause is often a deploy or
//! an overloaded machine.

use std::sync::Arc;

use tokio::sync::Semaphore;

use crate::handler::{Handler, HandlerKind};

/// Creates the semaphore whose permit a suspect needs in order to run.
pub(crate) fn slot() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(1))
}

/// The number of worker crashes after which a job of this handler is a suspect.
pub(crate) fn threshold(handler: &Handler) -> i32 {
    match handler.kind {
        HandlerKind::Forward => i32::MAX,
        HandlerKind::Rust | HandlerKind::Pull => {
            i32::try_from(handler.policy.rescues.saturating_sub(1))
                .unwrap_or(i32::MAX)
                .max(1)
        }
    }
}
