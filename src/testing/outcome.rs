//! The outcome that a handler's test sees. Programs match it exhaustively, so it gets no new variants, unlike the engine's.

use std::time::Duration;

use crate::job::{self, HELD};

/// How an attempt ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The handler returned `Ok`.
    Ok,
    /// The handler failed, and a retry may succeed.
    Failed {
        /// The wait the handler or the destination asked for.
        retry_after: Option<Duration>,
    },
    /// The handler said that no retry can help.
    Permanent,
    /// The payload does not decode into the type the handler takes.
    Undecodable,
    /// The handler did not end within its timeout.
    Timeout,
    /// The handler panicked.
    Panic,
    /// The handler snoozed the job, for instance because an earlier event has not arrived. Uses no attempt of the
    /// budget.
    Snoozed {
        /// The longest time to pass over the job. It ends sooner if another job of the lane ends.
        wait: Duration,
    },
    /// The handler can't be run for now: its breaker is open, or a forward's destination answered 429. Uses no attempt
    /// of the budget.
    Deferred {
        /// How long to wait.
        wait: Duration,
    },
    /// The handler ended the transaction that was lent to it, so its effects can't be tied to its completion.
    Escaped,
}

impl Outcome {
    pub(super) fn of(outcome: &job::Outcome) -> Self {
        match *outcome {
            job::Outcome::Ok => Self::Ok,
            job::Outcome::Failed { retry_after } => Self::Failed { retry_after },
            job::Outcome::Permanent => Self::Permanent,
            job::Outcome::Undecodable => Self::Undecodable,
            job::Outcome::Timeout => Self::Timeout,
            job::Outcome::Panic => Self::Panic,
            job::Outcome::Snoozed { wait } => Self::Snoozed { wait },
            job::Outcome::Deferred { wait } => Self::Deferred { wait },
            job::Outcome::Escaped => Self::Escaped,
            // Only a retry can be held, and a test runs one attempt.
            job::Outcome::Held { .. } => Self::Deferred { wait: HELD },
        }
    }
}
