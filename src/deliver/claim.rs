//! A worker's exclusive reservation of the next jobs in a lane, or of a single unordered job. `claiming.rs` has the
//! transaction that makes claims.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use tokio::sync::OwnedSemaphorePermit;

use super::Worker;
use super::active_handler::ActiveHandler;
use super::own_claims::InUse;
use crate::store::jobs::Job;
use crate::store::lanes::Sequence;
use crate::store::steps::Mark;
use crate::store::{ClaimTarget, Token};

/// A claim. While this value exists, it counts against its handler's slots and is not treated as a stray.
#[derive(Debug)]
pub(super) struct Claim {
    pub(super) active: Arc<ActiveHandler>,
    pub(super) target: ClaimTarget,
    pub(super) token: Token,
    pub(super) made_at: Instant,
    pub(super) sequence: Sequence,
    /// The claimed jobs that have not run, in execution order. The first job is already marked as started.
    pub(super) jobs: VecDeque<Job>,
    /// Whether this claim is the circuit breaker's probe, which tests if the destination has recovered.
    pub(super) is_probe: bool,
    /// Held if the job is suspected of crashing workers, so that this process does not run a second such job.
    pub(super) suspect: Option<OwnedSemaphorePermit>,
    _guards: (InUse, Arc<()>),
}

impl Claim {
    /// Represents a claim that the database has granted. The caller adds the jobs.
    pub(super) fn new(
        worker: &Worker,
        active: &Arc<ActiveHandler>,
        target: ClaimTarget,
        token: Token,
        sequence: Sequence,
    ) -> Self {
        let _guards = (worker.own_claims.register(token.n, Some(target)), Arc::clone(&active.slots.claims));
        let (active, made_at, jobs) = (Arc::clone(active), Instant::now(), VecDeque::new());
        Self { active, target, token, made_at, sequence, jobs, is_probe: false, suspect: None, _guards }
    }

    /// Returns the value to record as the lane's newest processed version after this job has been handled.
    ///
    /// With `order = "latest"`, the job must be newer than the recorded version, even if that version changed after the
    /// claim. Forced replays are exempt: replaying an older event leaves the recorded version unchanged.
    pub(super) fn mark(&self, job: &Job) -> Option<Mark> {
        let mark = |must_raise| Some(Mark { version: job.version, seq: job.seq?, must_raise });
        match self.sequence {
            Sequence::Received => None,
            Sequence::BeforeNewest => mark(false),
            // A job without a version sets no mark, since later versions could not be compared with it.
            Sequence::Sorted => job.version.and_then(|_| mark(false)),
            Sequence::Newest => mark(job.run == 0),
        }
    }
}
