//! Enforces a handler's concurrency limit, and decides how many more jobs the worker may claim for the handler.
//!
//! The worker may claim more jobs than it can run at once (prefetching), so that short jobs need not wait for the next
//! claim query.
//!
//! `slots/endpoints.rs` keeps one customer endpoint or tenant from taking all slots.

mod endpoints;

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use hookgate_base::locked;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use endpoints::{EndpointPermits, EndpointShares};
pub(crate) use endpoints::{EndpointSlots, SLOW_START_INTERVAL};

/// The most claims that a worker prefetches. The limit is divided equally among the handlers.
const MAX_PREFETCH: usize = 1000;
/// The worker prefetches only as many jobs as it expects to run within this time. The time is short, because prefetched
/// jobs are unavailable to other processes. But it must also cover the commits that claim a job and store its result, or
/// a busy worker could not go on claiming jobs eagerly.
const PREFETCH_WINDOW: Duration = Duration::from_millis(100);
/// Prefetching begins only after this many of a handler's jobs have run, so that their duration can be estimated.
const MIN_RUNS_FOR_PREFETCH: u64 = 50;

/// The right to run one job.
#[derive(Debug)]
pub(crate) struct Slot {
    _permit: OwnedSemaphorePermit,
    _endpoint: Option<EndpointPermits>,
}

/// A handler's concurrency slots.
#[derive(Debug)]
pub struct Slots {
    concurrency: usize,
    /// Each running job holds a permit.
    permits: Arc<Semaphore>,
    /// Each claim holds a clone, so the reference count tells how many claims exist.
    pub claims: Arc<()>,
    shares: EndpointShares,
    /// How many jobs have run.
    runs: AtomicU64,
    last_run_ended: Mutex<Option<Instant>>,
    /// A moving average of the handler's run time, in nanoseconds.
    run_time: AtomicU64,
    /// The most jobs that share a slot, which is more than one for a handler that takes batches.
    max_jobs_per_slot: usize,
    /// A moving average of the number of jobs that share a slot.
    jobs_per_slot: AtomicUsize,
}

impl Slots {
    /// Creates the slots. After a reload, `before` has the handler's previous slots, so that jobs from before the
    /// reload count towards the new limit while they run.
    pub(crate) fn new(concurrency: usize, before: Option<&Self>) -> Self {
        let permits = before.map_or_else(
            || Arc::new(Semaphore::new(0)),
            |before| Arc::clone(&before.permits),
        );
        let old_concurrency = before.map_or(0, |before| before.concurrency);
        permits.add_permits(concurrency.saturating_sub(old_concurrency));
        if let Ok(surplus @ 1..) = u32::try_from(old_concurrency.saturating_sub(concurrency)) {
            // The concurrency was lowered: remove the surplus slots as running jobs free them.
            let acquiring = Arc::clone(&permits).acquire_many_owned(surplus);
            tokio::spawn(async { acquiring.await.map(OwnedSemaphorePermit::forget) });
        }

        Self {
            concurrency,
            permits,
            claims: Arc::default(),
            shares: EndpointShares::new(concurrency),
            runs: AtomicU64::new(0),
            last_run_ended: Mutex::default(),
            run_time: AtomicU64::new(0),
            max_jobs_per_slot: 1,
            jobs_per_slot: AtomicUsize::new(1),
        }
    }

    /// Lets each slot take a batch of up to `jobs` jobs.
    pub(crate) fn shared_by(mut self, jobs: usize, max_batches_per_endpoint: Option<u32>) -> Self {
        self.max_jobs_per_slot = jobs;
        self.jobs_per_slot = AtomicUsize::new(jobs);
        self.shares.max_batches_per_endpoint = max_batches_per_endpoint;
        self
    }

    /// Turns the endpoints' slow start on or off. It takes seconds, which a sender that waits for a response does not have.
    pub(crate) fn with_slow_start(mut self, has_slow_start: bool) -> Self {
        self.shares.has_slow_start = has_slow_start;
        self
    }

    /// Records how many jobs a batch had, or `None` if it could have taken more. If batches stay small, because jobs are
    /// large or run alone, fewer jobs are claimed. They would only wait for a slot and be requeued.
    pub(crate) fn record_batch(&self, jobs: Option<usize>) {
        let before = self.jobs_per_slot.load(Ordering::Relaxed);
        let jobs = jobs.unwrap_or(self.max_jobs_per_slot).max(1);

        // Move the average a quarter of the way to this batch's size. Rounding up lets it reach that size.
        let step = before.abs_diff(jobs).div_ceil(4);
        let after = if jobs > before {
            before + step
        } else {
            before - step
        };
        self.jobs_per_slot.store(after, Ordering::Relaxed);
    }

    /// Returns the number of claims that keep this many slots busy. It is always enough for one full batch.
    fn claims_for(&self, slots: usize) -> usize {
        slots
            .saturating_mul(self.jobs_per_slot.load(Ordering::Relaxed))
            .max(self.max_jobs_per_slot)
    }

    /// How many claims exist.
    pub(crate) fn claimed(&self) -> usize {
        Arc::strong_count(&self.claims) - 1
    }

    /// Waits for a slot. Returns `None` if the timeout `within` expires or the worker stops first.
    async fn acquire(
        &self,
        within: Duration,
        stop: &CancellationToken,
    ) -> Option<OwnedSemaphorePermit> {
        acquire_within(&self.permits, within, stop).await
    }

    /// Like [`Slots::acquire`]. An endpoint's job first waits for one of that endpoint's own slots, so that its
    /// prefetched claims do not stand in the way of others.
    pub(crate) async fn acquire_for(
        &self,
        endpoint: Option<&EndpointSlots>,
        within: Duration,
        stop: &CancellationToken,
    ) -> Option<Slot> {
        let endpoint_permits = match endpoint {
            Some(endpoint) => Some(
                self.acquire_endpoint_permits(endpoint, within, stop)
                    .await?,
            ),
            None => None,
        };
        Some(Slot {
            _permit: self.acquire(within, stop).await?,
            _endpoint: endpoint_permits,
        })
    }

    /// Adds a job's duration to the estimate that controls prefetching.
    pub(crate) fn record_run(&self, took: Duration) {
        let took = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        let before = self.run_time.load(Ordering::Relaxed);
        // A concurrent update may be lost, which is acceptable for an estimate. A slower run raises the estimate by
        // half of the difference. A faster run lowers the estimate by a sixteenth of the difference.
        let after = if took > before {
            took / 2 + before / 2
        } else {
            before - (before - took) / 16
        };
        self.run_time.store(after, Ordering::Relaxed);
        self.runs.fetch_add(1, Ordering::Relaxed);
        *locked(&self.last_run_ended) = Some(Instant::now());
    }

    /// Whether a slot is free or will be soon, so that an eager claim may take a job. Prefetching counts only if a run
    /// has just ended, because the estimated run time does not reflect slow runs until they end.
    pub(crate) fn has_room(&self, prefetch: usize, now: Instant) -> bool {
        let is_moving = locked(&self.last_run_ended).is_some_and(|at| now < at + PREFETCH_WINDOW);
        self.free(if is_moving { prefetch } else { 0 }) > 0
    }

    /// How many claims to prefetch. `handlers` is the worker's total number of handlers, which share `MAX_PREFETCH`.
    pub(crate) fn prefetch_limit(&self, handlers: usize) -> usize {
        if self.runs.load(Ordering::Relaxed) < MIN_RUNS_FOR_PREFETCH {
            return 0;
        }
        let runs_per_window =
            PREFETCH_WINDOW.as_nanos() as u64 / self.run_time.load(Ordering::Relaxed).max(1);
        (runs_per_window as usize)
            .saturating_mul(self.claims_for(self.concurrency))
            .min(MAX_PREFETCH / handlers.max(1))
    }

    /// How many more claims the handler can accept, if it prefetches `prefetch` claims. Returns zero until more than a
    /// quarter of the prefetch capacity is free. The worker thus claims in large batches, which costs less for each job.
    /// Several batches fit, so one can be claimed while another runs and the results of a third are stored.
    pub(crate) fn free(&self, prefetch: usize) -> usize {
        let free = self
            .claims_for(self.concurrency)
            .saturating_add(prefetch)
            .saturating_sub(self.claimed());
        if free <= prefetch / 4 { 0 } else { free }
    }
}

async fn acquire_within(
    permits: &Arc<Semaphore>,
    within: Duration,
    stop: &CancellationToken,
) -> Option<OwnedSemaphorePermit> {
    tokio::select! {
        biased;
        slot = Arc::clone(permits).acquire_owned() => slot.ok(),
        () = stop.cancelled() => None,
        () = tokio::time::sleep(within) => None,
    }
}

#[cfg(test)]
mod tests;
