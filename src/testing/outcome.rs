//! Defines the outcome type for handler tests. It is separate from the internal `job::Outcome`, which may gain
//! variants. This public type must not gain any, because that would break users' exhaustive `match` expressions.

use std::time::Duration;

use hookgate_store::job::{self, HOLD_DELAY};

/// How an attempt ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The handler returned `Ok`.
    Ok,
    /// The handler failed, or the payload does not fit its type. A retry may succeed.
    Failed {
        /// The retry delay that the handler or the destination requested, if any.
        retry_after: Option<Duration>,
    },
    /// The handler returned a permanent error, so the job would not be retried.
    Permanent,
    /// The handler did not end within its timeout.
    Timeout,
    /// The handler panicked.
    Panic,
    /// The handler snoozed the job, for instance because an earlier event has not arrived. This does not count towards
    /// the attempt limit.
    Snoozed {
        /// The maximum length of the snooze. The job resumes sooner if another job in its lane finishes.
        wait: Duration,
    },
    /// The handler can't run now: its circuit breaker is open, or a forward's destination returned 429. This does not
    /// count towards the attempt limit.
    Deferred {
        /// The delay before the job runs again.
        wait: Duration,
    },
    /// The handler committed or rolled back the job's transaction itself, so its writes can't commit atomically with
    /// the job's result.
    Escaped,
}

impl Outcome {
    pub(super) fn from_job(outcome: &job::Outcome) -> Self {
        match *outcome {
            job::Outcome::Ok | job::Outcome::Skipped | job::Outcome::Unhandled => Self::Ok,
            job::Outcome::Unprepared | job::Outcome::NoLongerHandled => {
                Self::Failed { retry_after: None }
            }
            job::Outcome::Failed { retry_after } => Self::Failed { retry_after },
            job::Outcome::Permanent | job::Outcome::Expired => Self::Permanent,
            job::Outcome::Timeout => Self::Timeout,
            job::Outcome::Panic => Self::Panic,
            job::Outcome::Snoozed { wait } => Self::Snoozed { wait },
            job::Outcome::Deferred { wait } => Self::Deferred { wait },
            job::Outcome::Escaped => Self::Escaped,
            // This case should not occur. A job's first attempt never waits for approval, and a test runs only one
            // attempt.
            job::Outcome::Held { .. } => Self::Deferred { wait: HOLD_DELAY },
        }
    }
}
