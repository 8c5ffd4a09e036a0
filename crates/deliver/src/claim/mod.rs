//! A *claim* is a worker's exclusive reservation of the next jobs in a lane, or of a single unordered job.
//!
//! `transaction.rs` claims jobs that are waiting in the database, and `eager.rs` claims a job while it is being recorded.
//! `unclaim.rs` returns a claim's jobs to the queue.

mod builder;
mod eager;
mod heads;
pub(crate) mod objects;
pub(crate) mod own_claims;
mod ties;
mod transaction;
pub mod unclaim;

pub use transaction::claim_jobs;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use hookgate_base::locked;
use hookgate_config::Order;
use hookgate_store::breaker::{Caller, EndpointKey};
use hookgate_store::sql::job_updates::VersionWatermark;
use hookgate_store::sql::queue::jobs::Job;
use hookgate_store::sql::queue::lanes::Sequence;
use hookgate_store::sql::requests::deliveries::PayloadRow;
use hookgate_store::sql::{ClaimTarget, Token};
use tokio::sync::OwnedSemaphorePermit;

use crate::Worker;
use crate::active_handler::ActiveHandler;
use crate::attempt::fetch::BurstCache;
use crate::claim::own_claims::InUse;
use crate::limits::per_tenant::TenantClaimGuard;
use crate::limits::slots::EndpointSlots;

/// A claim. While this value exists, it counts towards its handler's limit on claims (`limits/slots.rs`), and the cleanup of
/// orphaned claims (`unclaim::sweep`) leaves it alone.
#[derive(Debug)]
pub struct Claim {
    pub active: Arc<ActiveHandler>,
    pub target: ClaimTarget,
    pub token: Token,
    pub(crate) made_at: Instant,
    /// The handler's last success in this process before the claim was made.
    pub(crate) handler_succeeded_at: Option<Instant>,
    /// The order in which the lane's jobs run.
    pub(crate) sequence: Sequence,
    /// The claimed jobs that have not run, in execution order. The first job is already marked as started.
    pub jobs: VecDeque<Job>,
    /// The first job's payload, if the statement that started the job returned it. It is taken out when the job runs.
    pub(crate) payload: Option<PayloadRow>,
    /// Whether this claim is the circuit breaker's probe, which tests if the destination has recovered.
    pub(crate) is_probe: bool,
    /// Whether the statement that recorded the job has claimed it, so that no other worker has heard of the job.
    pub(crate) is_eager: bool,
    /// Whether an eager claim took so long that it may have missed a pause. Its job then returns to the queue.
    pub(crate) is_stale: bool,
    /// The permit to run a job that is suspected of crashing workers, if this claim has such a job. The process has
    /// only one permit, so it never runs two such jobs at once.
    pub(crate) suspect: Option<OwnedSemaphorePermit>,
    /// Set if the jobs belong to an endpoint, or to a tenant that was read from their request.
    pub(crate) endpoint: Option<EndpointKey>,
    /// The endpoint's share of the slots, if this process runs the jobs.
    pub(crate) endpoint_slots: Option<Arc<EndpointSlots>>,
    /// The objects that were fetched for a debounced burst.
    pub(crate) fetched: BurstCache,
    /// Keeps `unclaim::sweep` from ending the claim.
    _in_use: InUse,
    /// A clone of `Slots::claims`, whose reference count is the handler's number of claims.
    _counted: Arc<()>,
    _tenant: Option<TenantClaimGuard>,
}

impl Claim {
    /// Represents a claim that the database has granted. `job` is its first job, which the caller adds to `jobs`.
    pub(crate) fn new(
        worker: &Worker,
        active: &Arc<ActiveHandler>,
        target: ClaimTarget,
        job: &Job,
        token: Token,
        sequence: Sequence,
    ) -> Self {
        let owner = (job.subscription, job.tenant_key);
        let endpoint = worker.discovery.customer(&active.handler.name, owner);
        let endpoint_slots = endpoint
            .filter(|_| !active.is_pulled())
            .map(|key| active.slots.for_endpoint(key));
        let tenant = active
            .handler
            .per_tenant
            .concurrency
            .map(|_| TenantClaimGuard(Arc::clone(active), owner));
        let handler_succeeded_at = *locked(&active.succeeded_at);
        Self {
            active: Arc::clone(active),
            target,
            token,
            made_at: Instant::now(),
            handler_succeeded_at,
            sequence,
            jobs: VecDeque::new(),
            payload: None,
            is_probe: false,
            is_eager: false,
            is_stale: false,
            suspect: None,
            endpoint,
            endpoint_slots,
            fetched: BurstCache::default(),
            _in_use: worker.own_claims.register(token.n, Some(target)),
            _counted: Arc::clone(&active.slots.claims),
            _tenant: tenant,
        }
    }

    /// Identifies the claim in reports to the circuit breaker.
    pub(crate) fn caller(&self) -> Caller {
        Caller {
            token: self.token,
            endpoint: self.endpoint,
            is_probe: self.is_probe,
        }
    }

    /// Returns the lane's new watermark, to be stored if this job succeeds. The watermark is the newest event version
    /// that the lane has handled.
    ///
    /// With `order = "latest"`, it has `must_raise` set: the result is stored only if the job is still newer than its
    /// object's watermark, which may have changed since the claim. Forced replays and jobs that can't be replaced are
    /// exempt from this check. If they are older, they succeed and leave the watermark unchanged.
    pub(crate) fn watermark(&self, job: &Job) -> Option<VersionWatermark> {
        let has_watermark = match self.sequence {
            Sequence::Received => false,
            Sequence::BeforeNewest | Sequence::Newest => true,
            // Unless the lane is a record's, a job needs a version. Later versions could not be compared with it.
            Sequence::Sorted => self.active.handler.order == Order::Object || job.version.is_some(),
        };
        if !has_watermark {
            return None;
        }
        Some(VersionWatermark {
            version: job.version,
            seq: job.seq?,
            must_raise: self.sequence == Sequence::Newest && job.run == 0 && job.is_replaceable(),
        })
    }
}
