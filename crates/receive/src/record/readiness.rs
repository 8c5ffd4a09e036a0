//! Tracks whether recording has failed recently, for the readiness check. The recording itself is in `recorder.rs` and
//! `write.rs`.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hookgate_base::locked;
use hookgate_store::database::{Replication, rejection_cause};

/// How long a failure keeps the gateway unready. Without this limit, the gateway could stay unready forever: only a
/// recorded request clears the failure, and load balancers send no requests to an unready gateway.
const UNREADY_AFTER_FAILURE: Duration = Duration::from_secs(5);
/// How long an error of Postgres also explains later timeouts. A nearly full disk fails only some writes, and slows others.
const CAUSE_LIFETIME: Duration = Duration::from_secs(30);

/// The time of the last failure to record a request because of a database problem. The next success clears it. A health
/// check query would miss some problems: reads still work if the disk is full, a table is locked, or no standby
/// confirms commits.
#[derive(Debug, Default)]
pub struct Recording {
    failed_at: Mutex<Option<Instant>>,
    /// When and why Postgres last rejected a write.
    cause: Mutex<Option<(Instant, String)>>,
    /// When a write last succeeded.
    worked_at: Mutex<Option<Instant>>,
    /// When a webhook was last neither stored nor buffered because of the database.
    rejected_at: Mutex<Option<Instant>>,
    is_in_outage: AtomicBool,
    /// Tells whether recording would fail because no standby can confirm commits.
    pub replication: Replication,
}

impl Recording {
    pub fn new(replication: Replication) -> Self {
        Self {
            replication,
            ..Self::default()
        }
    }

    pub(crate) fn record_success(&self) {
        *locked(&self.failed_at) = None;
        *locked(&self.worked_at) = Some(Instant::now());
    }

    pub(crate) fn record_failure(&self, error: &sqlx::Error) {
        if let Some(cause) = rejection_cause(error) {
            *locked(&self.cause) = Some((Instant::now(), cause));
        }
        self.record_unexplained_failure();
    }

    /// Records a failure without an error from Postgres, such as a timeout.
    pub(crate) fn record_unexplained_failure(&self) {
        locked(&self.cause).take_if(|(at, _)| at.elapsed() > CAUSE_LIFETIME);
        *locked(&self.failed_at) = Some(Instant::now());
    }

    /// Why the last write failed, if Postgres has said so.
    pub fn failure_cause(&self) -> Option<String> {
        locked(&self.cause).as_ref().map(|(_, cause)| cause.clone())
    }

    /// Notes that a webhook was neither stored nor buffered, because of a database problem.
    pub(crate) fn record_rejection(&self) {
        *locked(&self.rejected_at) = Some(Instant::now());
    }

    /// Returns the time of the last such rejection since the previous call. A successful write does not clear it.
    pub fn take_rejection(&self) -> Option<Instant> {
        locked(&self.rejected_at).take()
    }

    /// When the last write failed, unless one has succeeded since.
    pub fn failed_at(&self) -> Option<Instant> {
        *locked(&self.failed_at)
    }

    /// Whether the last write succeeded, and did so after `time`.
    pub fn has_worked_since(&self, time: Instant) -> bool {
        self.failed_at().is_none() && locked(&self.worked_at).is_some_and(|at| at > time)
    }

    /// Whether the database has been failing for long enough to raise an alert, which has not resolved yet.
    pub fn is_in_outage(&self) -> bool {
        self.is_in_outage.load(Ordering::Relaxed)
    }

    pub fn set_in_outage(&self, is_in_outage: bool) {
        self.is_in_outage.store(is_in_outage, Ordering::Relaxed);
    }

    pub fn is_failing(&self) -> bool {
        locked(&self.failed_at).is_some_and(|at| at.elapsed() < UNREADY_AFTER_FAILURE)
    }
}
