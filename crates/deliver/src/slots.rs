//! Enforces a handler's concurrency limit, and decides how many more jobs the worker may claim for the handler.
//!
//! The worker may claim more jobs than it can run at once (prefetching), so that short jobs need not wait for the next
//! claim query.
//!
//! An endpoint never gets all slots. Otherwise its slow jobs would keep other customers waiting until one of them ends.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use hookgate_base::locked;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

/// The most claims that a worker prefetches. The limit is divided equally among the handlers.
const MOST_AHEAD: usize = 1000;
/// The worker prefetches only as many jobs as it expects to run within this time. The time is short, because prefetched
/// jobs are unavailable to other processes.
const AHEAD_FOR: Duration = Duration::from_millis(50);
/// Prefetching begins only after this many of a handler's jobs have run, so that their duration can be estimated.
const SHORT_RUNS: u64 = 50;
/// An endpoint holds at most this many slots for each one that stays free. So one busy endpoint gets three quarters of
/// the slots, and each further one leaves less, but always something for an endpoint that has none.
const HELD_PER_FREE: usize = 3;

/// The slots that one endpoint may use. Each of its claims holds a reference.
#[derive(Debug)]
pub(super) struct EndpointSlots(Arc<Semaphore>);

/// The right to run one job.
#[derive(Debug)]
pub(super) struct Slot {
    _permits: (OwnedSemaphorePermit, Option<OwnedSemaphorePermit>),
}

/// A handler's concurrency slots.
#[derive(Debug)]
pub struct Slots {
    concurrency: usize,
    /// Each running job holds a permit.
    permits: Arc<Semaphore>,
    /// Each claim holds a clone, so the reference count tells how many claims exist.
    pub claims: Arc<()>,
    /// The endpoints that have claims, by subscription.
    endpoints: Mutex<HashMap<i32, Weak<EndpointSlots>>>,
    runs: AtomicU64,
    /// A moving average of the handler's run time, in nanoseconds.
    run_time: AtomicU64,
    /// The most jobs that share a slot, which is more than one for a handler that takes batches.
    most_per_slot: usize,
    /// A moving average of how many do.
    per_slot: AtomicUsize,
}

impl Slots {
    /// Creates the slots. After a reload, `before` has the handler's previous slots, so that jobs from before the
    /// reload count towards the new limit while they run.
    pub(super) fn new(concurrency: usize, before: Option<&Self>) -> Self {
        let permits = before.map_or_else(|| Arc::new(Semaphore::new(0)), |before| Arc::clone(&before.permits));
        let had = before.map_or(0, |before| before.concurrency);
        permits.add_permits(concurrency.saturating_sub(had));
        if let Ok(fewer @ 1..) = u32::try_from(had.saturating_sub(concurrency)) {
            // The concurrency was lowered: remove the surplus slots as running jobs free them.
            let surplus = Arc::clone(&permits).acquire_many_owned(fewer);
            tokio::spawn(async { surplus.await.map(OwnedSemaphorePermit::forget) });
        }
        let (claims, endpoints) = (Arc::default(), Mutex::default());
        let (runs, run_time) = (AtomicU64::new(0), AtomicU64::new(0));
        Self {
            concurrency,
            permits,
            claims,
            endpoints,
            runs,
            run_time,
            most_per_slot: 1,
            per_slot: AtomicUsize::new(1),
        }
    }

    /// Lets each slot take a batch of up to `jobs` jobs.
    pub(super) fn shared_by(self, jobs: usize) -> Self {
        Self { most_per_slot: jobs, per_slot: AtomicUsize::new(jobs), ..self }
    }

    /// Notes how many jobs a batch had, or `None` if it could have taken more. If batches stay small, because jobs are
    /// large or run alone, fewer jobs are claimed. They would only wait for a slot and be requeued.
    pub(super) fn note_batch(&self, jobs: Option<usize>) {
        let before = self.per_slot.load(Ordering::Relaxed);
        let jobs = jobs.unwrap_or(self.most_per_slot).max(1);
        let step = before.abs_diff(jobs).div_ceil(4);
        self.per_slot.store(if jobs > before { before + step } else { before - step }, Ordering::Relaxed);
    }

    /// The number of claims that keep this many slots busy. One batch can always fill.
    fn claims_for(&self, slots: usize) -> usize {
        slots.saturating_mul(self.per_slot.load(Ordering::Relaxed)).max(self.most_per_slot)
    }

    /// How many claims exist.
    pub(super) fn claimed(&self) -> usize {
        Arc::strong_count(&self.claims) - 1
    }

    /// Waits for a slot. Returns `None` if the timeout `within` expires or the worker stops first.
    async fn acquire(&self, within: Duration, stop: &CancellationToken) -> Option<OwnedSemaphorePermit> {
        acquire(&self.permits, within, stop).await
    }

    /// Like [`Slots::acquire`]. An endpoint's job first waits for one of that endpoint's own slots, so that its
    /// prefetched claims do not stand in the way of others.
    pub(super) async fn acquire_for(
        &self,
        endpoint: Option<&EndpointSlots>,
        within: Duration,
        stop: &CancellationToken,
    ) -> Option<Slot> {
        let own = match endpoint {
            Some(EndpointSlots(permits)) => Some(acquire(permits, within, stop).await?),
            None => None,
        };
        Some(Slot { _permits: (self.acquire(within, stop).await?, own) })
    }

    /// The most jobs of one endpoint that run at once.
    fn most_for_one(&self) -> usize {
        (self.concurrency.saturating_mul(HELD_PER_FREE) / (HELD_PER_FREE + 1)).max(1)
    }

    /// Counts one more claim of the endpoint with this subscription, until the result is dropped.
    pub(super) fn of_endpoint(&self, subscription: i32) -> Arc<EndpointSlots> {
        let mut endpoints = locked(&self.endpoints);
        endpoints.get(&subscription).and_then(Weak::upgrade).unwrap_or_else(|| {
            let slots = Arc::new(EndpointSlots(Arc::new(Semaphore::new(self.most_for_one()))));
            endpoints.insert(subscription, Arc::downgrade(&slots));
            slots
        })
    }

    /// The number of claims of each endpoint that has any, by subscription.
    pub(super) fn held(&self) -> HashMap<i32, usize> {
        let mut endpoints = locked(&self.endpoints);
        endpoints.retain(|_, slots| slots.strong_count() > 0);
        endpoints.iter().map(|(subscription, slots)| (*subscription, slots.strong_count())).collect()
    }

    /// How many more claims an endpoint with `held` claims may get, if the handler can accept `free` claims and
    /// prefetches `ahead`. It gets at most half of the prefetching, so that [`Slots::free`] has room for others.
    pub(super) fn room(&self, held: usize, free: usize, ahead: usize) -> usize {
        if ahead == 0 {
            let room = free.saturating_mul(HELD_PER_FREE).saturating_sub(held) / (HELD_PER_FREE + 1);
            return room.max(usize::from(held == 0));
        }
        let room = (self.claims_for(self.most_for_one()) + ahead / 2).saturating_sub(held);
        if room <= ahead / 4 { 0 } else { room }
    }

    /// Adds a job's duration to the estimate that controls prefetching.
    pub(super) fn note_run(&self, took: Duration) {
        let took = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        let before = self.run_time.load(Ordering::Relaxed);
        // A concurrent update may be lost, which is acceptable for an estimate. A slower run raises the estimate by
        // half of the difference. A faster run lowers the estimate by a sixteenth of the difference.
        let after = if took > before { took / 2 + before / 2 } else { before - (before - took) / 16 };
        self.run_time.store(after, Ordering::Relaxed);
        self.runs.fetch_add(1, Ordering::Relaxed);
    }

    /// How many claims to prefetch. `handlers` is the worker's total number of handlers, which share `MOST_AHEAD`.
    pub(super) fn ahead(&self, handlers: usize) -> usize {
        if self.runs.load(Ordering::Relaxed) < SHORT_RUNS {
            return 0;
        }
        let per_slot = AHEAD_FOR.as_nanos() as u64 / self.run_time.load(Ordering::Relaxed).max(1);
        (per_slot as usize).saturating_mul(self.claims_for(self.concurrency)).min(MOST_AHEAD / handlers.max(1))
    }

    /// How many more claims the handler can accept, if it prefetches `ahead` claims. Returns zero until more than a
    /// quarter of the prefetch capacity is free. The worker thus claims in large batches, which costs less for each job.
    /// Several batches fit, so one can be claimed while another runs and the results of a third are stored.
    pub(super) fn free(&self, ahead: usize) -> usize {
        let free = self.claims_for(self.concurrency).saturating_add(ahead).saturating_sub(self.claimed());
        if free <= ahead / 4 { 0 } else { free }
    }
}

async fn acquire(permits: &Arc<Semaphore>, within: Duration, stop: &CancellationToken) -> Option<OwnedSemaphorePermit> {
    tokio::select! {
        biased;
        slot = Arc::clone(permits).acquire_owned() => slot.ok(),
        () = stop.cancelled() => None,
        () = tokio::time::sleep(within) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_short_runs_are_claimed_ahead_and_one_long_run_ends_it() {
        let slots = Slots::new(4, None);
        (0..SHORT_RUNS).for_each(|_| slots.note_run(Duration::from_millis(1)));
        assert_eq!((slots.ahead(1), slots.ahead(10)), (200, 100));
        slots.note_run(Duration::from_secs(1));
        assert_eq!(slots.ahead(1), 0);
    }

    #[test]
    fn the_next_batch_is_claimed_once_a_quarter_of_the_prefetched_claims_have_ended() {
        let (slots, ahead) = (Slots::new(4, None), 100);
        let mut claims = vec![Arc::clone(&slots.claims); 4 + 75];
        assert_eq!(slots.free(ahead), 0);
        claims.pop();
        assert_eq!(slots.free(ahead), 26);
    }

    #[tokio::test]
    async fn an_endpoints_prefetched_claims_leave_slots_and_claims_for_others() {
        let (slots, stop, ahead) = (Slots::new(4, None), CancellationToken::new(), 100);
        let most = slots.room(0, slots.free(ahead), ahead);
        let claims: Vec<_> = (0..most).map(|_| (slots.of_endpoint(1), Arc::clone(&slots.claims))).collect();
        assert_eq!(slots.room(slots.held()[&1], slots.free(ahead), ahead), 0);
        assert!(slots.free(ahead) > 0);
        let mut running = Vec::new();
        for (own, _) in &claims[..5] {
            running.extend(slots.acquire_for(Some(own), Duration::ZERO, &stop).await);
        }
        assert_eq!(running.len(), 3);
        assert!(slots.acquire_for(Some(&slots.of_endpoint(2)), Duration::ZERO, &stop).await.is_some());
        drop(claims);
        assert!(slots.held().is_empty());
    }

    #[tokio::test]
    async fn runs_under_old_settings_count_for_the_new_concurrency() {
        let stop = CancellationToken::new();
        let three = Slots::new(3, None);
        let mut running = Vec::new();
        for _ in 0..3 {
            running.extend(three.acquire(Duration::from_secs(10), &stop).await);
        }
        let one = Slots::new(1, Some(&three));
        // Yield, so that the background task that lowers the concurrency limit can start.
        tokio::task::yield_now().await;
        running.truncate(1);
        assert!(one.acquire(Duration::from_millis(20), &stop).await.is_none(), "the last of three still runs");
        running.clear();
        let only = one.acquire(Duration::from_secs(10), &stop).await.expect("its one slot");
        assert!(one.acquire(Duration::from_millis(20), &stop).await.is_none());
        let two = Slots::new(2, Some(&one));
        assert!(two.acquire(Duration::from_secs(10), &stop).await.is_some());
        drop(only);
    }
}
