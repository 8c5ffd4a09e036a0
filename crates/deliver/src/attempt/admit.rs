//! Gets what a claimed job needs before its handler is called: a concurrency slot and its payload.

use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use chrono::Utc;
use hookgate_base::locked;
use hookgate_store::breaker::{Availability, HealthReport};
use hookgate_store::handler_state::hangs::{Hangs, TypeKey};
use hookgate_store::sql::queue::jobs::Job;
use hookgate_store::sql::requests::deliveries::PayloadRow;
use hookgate_store::sql::retention::partitions::stamped_at;
use tokio::sync::OwnedSemaphorePermit;

use crate::Worker;
use crate::attempt::payload::{self, Payload};
use crate::claim::Claim;
use crate::claim::unclaim::{UnclaimReason, unclaim};
use crate::limits::slots::Slot;
use crate::recovery::stall::Stage;

/// How long a claimed job waits for a concurrency slot before being requeued, so that another process can run the job.
pub(super) const SLOT_WAIT: Duration = Duration::from_secs(1);

/// Proof that a job may run now.
pub(super) struct Admitted<'c> {
    pub(super) slot: Slot,
    pub(super) payload: Payload,
    /// The memory that is reserved for a large payload.
    pub(super) memory: Option<OwnedSemaphorePermit>,
    /// `None` for a job of a batch, and for one whose payload is gone.
    pub(super) request: Option<RunningRequest<'c>>,
}

/// Waits for a slot and loads the payload. If the job can't start, requeues it and returns `None`.
pub(super) async fn admit<'c>(
    worker: &Worker,
    claim: &'c Claim,
    job: &Job,
    row: Option<PayloadRow>,
) -> Option<Admitted<'c>> {
    let _starting = claim.active.stages.enter(Stage::Starting);
    let delay = match try_admit(worker, claim, job, row).await {
        Ok(admitted) => return Some(admitted),
        Err(delay) => delay,
    };
    Box::pin(requeue(worker, claim, job, delay)).await;
    None
}

/// If the job can't start, fails with the delay after which it may be claimed again.
async fn try_admit<'c>(
    worker: &Worker,
    claim: &'c Claim,
    job: &Job,
    row: Option<PayloadRow>,
) -> Result<Admitted<'c>, Duration> {
    let (slots, endpoint) = match &claim.active.preparing {
        Some(preparing) => (preparing, None),
        None => (&claim.active.slots, claim.endpoint_slots.as_deref()),
    };
    let Some(slot) = slots.acquire_for(endpoint, SLOT_WAIT, &worker.stop).await else {
        return Err(Duration::ZERO);
    };
    if !may_start(worker, claim) {
        return Err(Duration::ZERO);
    }

    // This consumes the row, which keeps its connection's read buffer allocated. That buffer can be large.
    let small = row.and_then(|row| row.into_stored(&worker.data_keys));
    let (payload, memory) = payload::open_or_load(worker, job, &claim.active.handler, small)
        .await
        .map_err(|error| payload::retry_delay(&error))?;
    // Loading the payload can take any length of time, so check again that the job may still start.
    if !may_start(worker, claim) {
        return Err(Duration::ZERO);
    }

    let request = RunningRequest::start(claim, job, &payload)?;
    Ok(Admitted {
        slot,
        payload,
        memory,
        request,
    })
}

/// The claim's next job, if that may start. A lane's turn ends after `worker.lane_turn`, so that other lanes get a slot.
pub(super) fn next_in_turn<'c>(
    worker: &Worker,
    claim: &'c Claim,
    turn_began: Instant,
) -> Option<&'c Job> {
    let is_in_turn = claim.is_probe || turn_began.elapsed() < worker.settings.lane_turn;
    let next = claim.jobs.front()?;
    (is_in_turn && !worker.stop.is_cancelled() && may_start(worker, claim)).then_some(next)
}

/// Whether a job of this claim may start now. Since the claim was made, a reload may have replaced the handler, the
/// breaker may have opened, or the claim may have been revoked while heartbeats failed.
pub(crate) fn may_start(worker: &Worker, claim: &Claim) -> bool {
    if claim.is_stale || claim.active.is_replaced.load(Ordering::Acquire) {
        return false;
    }

    if !claim.is_probe
        && let Some(name) = &claim.active.handler.breaker
    {
        let is_closed = worker.breakers.availability(name) == Availability::Closed;
        let paused_until = worker.breakers.pause_of(name, claim.endpoint);
        if !is_closed || paused_until.is_some_and(|end| end > Instant::now()) {
            return false;
        }
    }

    worker.heartbeats.is_claim_valid(claim.made_at)
}

/// Requeues a claimed job that did not start. If the job was the circuit breaker's probe, another probe may start
/// immediately.
pub(super) async fn requeue(worker: &Worker, claim: &Claim, job: &Job, wait: Duration) {
    if claim.is_probe
        && let Some(name) = &claim.active.handler.breaker
    {
        worker
            .breakers
            .report(name, claim.caller(), HealthReport::Unclear)
            .await;
    }

    let reason = UnclaimReason::NotStarted(wait);
    let update = reason.update(claim.target, claim.token, Some(job.key()));
    let is_stored = matches!(worker.update_queues.store(update).await, Ok(Some(_)));
    if !is_stored {
        unclaim(worker, claim.target, claim.token, reason).await;
    }
}

/// Counts a request as running until it is dropped. [`Hangs`] uses the count to keep event types that time out from
/// taking all of the handler's slots.
pub(super) struct RunningRequest<'c> {
    hangs: &'c Mutex<Hangs>,
    key: TypeKey,
    began: Instant,
}

impl<'c> RunningRequest<'c> {
    /// Fails with the job's delay if events of its type hang, and already have all the slots that they may use. A job of
    /// a batch is not counted, because a batch has no single type.
    fn start(claim: &'c Claim, job: &Job, payload: &Payload) -> Result<Option<Self>, Duration> {
        let (Ok(stored), None) = (payload, &claim.active.handler.batching) else {
            return Ok(None);
        };
        let hangs = &claim.active.hangs;
        let key = TypeKey::new(stored.event_type.as_deref());
        let now = Utc::now();
        let age = stamped_at(job.delivery).and_then(|at| (now - at).to_std().ok());
        let mut counted = locked(hangs);
        match counted.wait(key, age.unwrap_or_default(), now) {
            Some(wait) if !claim.is_probe => return Err(wait),
            _ => counted.start(key),
        }

        let began = Instant::now();
        Ok(Some(Self { hangs, key, began }))
    }
}

impl Drop for RunningRequest<'_> {
    fn drop(&mut self) {
        locked(self.hangs).end(self.key, self.began.elapsed(), Utc::now());
    }
}
