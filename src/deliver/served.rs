//! The runtime state of one handler in a worker. Tracks its concurrency slots ("places") and claims, and decides how
//! many more jobs to claim, and whether to retry one early. `serving.rs` has the list of all handlers.
//!
//! Before each claim query, [`Served::ask`] reserves slots and returns an [`Asked`]. [`Got`] is the query's result.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use super::bucket::Limit;
use super::share::Shares;
use super::standstill::Stages;
use crate::breaker::{Availability, Breakers};
use crate::handler::{Handler, Kind};
use crate::job::Policy;
use crate::registry::Plan;
use crate::store::pick::Grab;
use crate::store::unserved::TOLERATED;

/// The most claims that are prefetched beyond the free slots. The limit is divided equally among the handlers.
const MOST_AHEAD: usize = 1000;
/// Limits prefetching to the jobs that are expected to run within this time. It is short, because prefetched jobs are
/// unavailable to other processes.
const AHEAD_FOR: Duration = Duration::from_millis(50);
/// Prefetching begins only after this many of a handler's jobs have run, so that their duration can be estimated.
const SHORT_RUNS: u64 = 50;

/// The minimum interval between early retries. A job is retried early if a circuit breaker needs a probe and no job is
/// due. This may have to be repeated, because the chosen job may not be claimable.
const HASTEN_EVERY: Duration = Duration::from_secs(5);

/// A handler that this worker runs, and the state that limits how many of its jobs the worker may claim and start.
#[derive(Debug)]
pub(super) struct Served {
    pub(super) handler: Handler,
    /// Enforces the handler's concurrency limit. Each running job holds a permit.
    places: Arc<Semaphore>,
    /// Each claim holds a permit. The worker may claim more jobs than it can run at once, so that short jobs
    /// need not wait for the next claim query.
    hand: Arc<Semaphore>,
    most_ahead: usize,
    pace: Pace,
    pub(super) stages: Stages,
    shares: Mutex<Shares>,
    /// Until this time, the handler's rate limit or breaker prevents jobs from starting.
    dry_until: Mutex<Option<Instant>>,
    /// Whether the last claim query found a backlog of first attempts. If so, every second query reserves half of the
    /// slots for new jobs, which then need not wait for the whole backlog.
    is_behind: AtomicBool,
    favours_fresh: AtomicBool,
    /// The last time that a job's retry was moved forward to probe a circuit breaker.
    hastened: Mutex<Option<Instant>>,
    /// The last time that a job was claimed, or that a retry was moved forward to test a failing destination.
    last_tried: Mutex<Instant>,
    /// Ensures that only one of the pull workers' waiting requests polls for jobs at a time.
    pub(super) turn: tokio::sync::Mutex<()>,
    /// When a worker of a pull handler last asked for jobs.
    asked_at: Mutex<Option<Instant>>,
    /// Set when a reload removes or replaces this handler. No more jobs start with the old settings.
    is_over: AtomicBool,
}

/// A moving average of how long the handler takes per job.
#[derive(Debug, Default)]
struct Pace {
    runs: AtomicU64,
    nanoseconds: AtomicU64,
}

impl Pace {
    fn note(&self, took: Duration) {
        let took = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        let before = self.nanoseconds.load(Ordering::Relaxed);
        // A concurrent update may be lost, which is acceptable for an estimate. A slower run raises the estimate by
        // half of the difference. A faster run lowers the estimate by a sixteenth of the difference.
        let after = if took > before { took / 2 + before / 2 } else { before - (before - took) / 16 };
        self.nanoseconds.store(after, Ordering::Relaxed);
        self.runs.fetch_add(1, Ordering::Relaxed);
    }

    /// How many jobs this number of concurrency slots can run within [`AHEAD_FOR`].
    fn ahead(&self, places: usize) -> usize {
        if self.runs.load(Ordering::Relaxed) < SHORT_RUNS {
            return 0;
        }
        let each = self.nanoseconds.load(Ordering::Relaxed).max(1);
        let ahead = AHEAD_FOR.as_nanos() as u64 / each * places as u64;
        usize::try_from(ahead).unwrap_or(usize::MAX)
    }
}

/// The result of trying to reserve capacity for more of a handler's jobs.
#[derive(Debug)]
pub(super) enum Asking {
    This(Asked),
    /// The handler can't claim jobs now. Contains the delay before trying again, if known.
    NotNow(Option<Duration>),
}

impl Served {
    /// Creates a handler's runtime state. `handlers` is the worker's total number of handlers, which share the prefetch
    /// limit equally.
    pub(super) fn new(handler: Handler, shares: [u32; 3], handlers: usize) -> Self {
        let places = Arc::new(Semaphore::new(handler.concurrency));
        let most_ahead = MOST_AHEAD / handlers.max(1);
        let hand = Arc::new(Semaphore::new(handler.concurrency.saturating_add(most_ahead).min(Semaphore::MAX_PERMITS)));
        let shares = Mutex::new(Shares::new(shares));
        Self {
            handler,
            places,
            hand,
            most_ahead,
            pace: Pace::default(),
            stages: Stages::default(),
            shares,
            dry_until: Mutex::new(None),
            is_behind: AtomicBool::new(false),
            favours_fresh: AtomicBool::new(false),
            hastened: Mutex::new(None),
            last_tried: Mutex::new(Instant::now()),
            turn: tokio::sync::Mutex::new(()),
            asked_at: Mutex::new(None),
            is_over: AtomicBool::new(false),
        }
    }

    /// Builds this handler's state for new settings. Jobs that are still running keep their slots, and count toward the
    /// new `concurrency`.
    pub(super) fn followed_by(&self, handler: Handler, shares: [u32; 3], handlers: usize) -> Self {
        let places = Arc::clone(&self.places);
        let (before, now) = (self.handler.concurrency, handler.concurrency);
        if now > before {
            places.add_permits(now - before);
        } else if let Ok(fewer @ 1..) = u32::try_from(before - now) {
            // The concurrency was lowered: remove the surplus slots as running jobs free them.
            let places = Arc::clone(&places);
            tokio::spawn(async move {
                if let Ok(taken) = places.acquire_many_owned(fewer).await {
                    taken.forget();
                }
            });
        }
        Self { places, ..Self::new(handler, shares, handlers) }
    }

    pub(super) fn end(&self) {
        self.is_over.store(true, Ordering::Release);
    }

    /// Whether a reload removed or replaced this handler, so that its claimed jobs must be requeued instead of started.
    pub(super) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Acquire)
    }

    /// Reserves capacity for as many claims as the handler can run soon, and divides that capacity among the handler's
    /// queues. Reserves nothing for a pull handler, because pull workers request jobs themselves.
    pub(super) fn ask(self: &Arc<Self>, plan: &Plan, breakers: &Breakers) -> Asking {
        if self.is_pulled() {
            return Asking::NotNow(None);
        }
        self.ask_for(
            &self.hand,
            |is_probe| if is_probe { self.free(0).min(1) } else { self.free(self.ahead()) },
            plan,
            breakers,
        )
    }

    /// Reserves capacity for up to `most` jobs on behalf of a pull worker.
    pub(super) fn ask_remotely(self: &Arc<Self>, most: usize, plan: &Plan, breakers: &Breakers) -> Asking {
        let hand = Arc::new(Semaphore::new(most));
        self.ask_for(&hand, |is_probe| if is_probe { most.min(1) } else { most }, plan, breakers)
    }

    /// Whether workers outside of the gateway run the handler's jobs.
    pub(super) fn is_pulled(&self) -> bool {
        self.handler.kind == Kind::Pull
    }

    /// Records that a pull worker has just requested jobs.
    pub(super) fn attend(&self) {
        *locked(&self.asked_at) = Some(Instant::now());
    }

    /// Whether the handler has a worker: either this process, or a pull worker that requested jobs recently.
    pub(super) fn is_attended(&self) -> bool {
        !self.is_pulled() || locked(&self.asked_at).is_some_and(|at| at.elapsed() < TOLERATED)
    }

    fn ask_for(
        self: &Arc<Self>,
        hand: &Arc<Semaphore>,
        free: impl Fn(bool) -> usize,
        plan: &Plan,
        breakers: &Breakers,
    ) -> Asking {
        let standing = self.handler.breaker.as_ref().map_or(Availability::Closed, |name| breakers.standing(name));
        if let Availability::Open(left) = standing {
            return Asking::NotNow(Some(left));
        }
        let dry = locked(&self.dry_until).map(|until| until.saturating_duration_since(Instant::now()));
        if let Some(left) = dry.filter(|left| !left.is_zero()) {
            return Asking::NotNow(Some(left));
        }
        let is_probe = standing == Availability::Due;
        let sources: Vec<(i32, u16)> = plan.of_handler(&self.handler.name).map(|s| (s.id, s.weight)).collect();
        let free = free(is_probe);
        if free == 0 || sources.is_empty() {
            return Asking::NotNow(None);
        }
        let Ok(hand) = Arc::clone(hand).try_acquire_many_owned(free as u32) else {
            return Asking::NotNow(None);
        };
        let grabs = locked(&self.shares).ask(&sources, free);
        let favours_fresh = self.is_behind.load(Ordering::Relaxed) && self.favours_fresh.fetch_not(Ordering::Relaxed);
        let fresh = if favours_fresh { free.div_ceil(2) as i64 } else { 0 };
        Asking::This(Asked { served: Arc::clone(self), hand, sources, grabs, fresh, is_probe })
    }

    /// How many jobs to prefetch. Handlers with a rate limit prefetch nothing: the rate token is spent when a job is
    /// claimed, so the job must start at once.
    fn ahead(&self) -> usize {
        match self.handler.limit() {
            Some(_) => 0,
            None => self.pace.ahead(self.handler.concurrency).min(self.most_ahead),
        }
    }

    /// Whether nothing more can be claimed for this handler now.
    pub(super) fn is_full(&self) -> bool {
        self.is_pulled() || self.free(self.ahead()) == 0
    }

    /// How many more claims the handler can accept. Returns zero until more than half of the prefetch capacity is free.
    /// This batches claims, since claiming many jobs costs little more than claiming one.
    fn free(&self, ahead: usize) -> usize {
        let unused = self.most_ahead - ahead;
        let free = self.hand.available_permits().saturating_sub(unused);
        if free <= ahead / 2 { 0 } else { free }
    }

    /// Waits for a concurrency slot. Returns `None` if the timeout `within` expires or the worker stops first.
    pub(super) async fn place(&self, within: Duration, stop: &CancellationToken) -> Option<OwnedSemaphorePermit> {
        tokio::select! {
            biased;
            place = Arc::clone(&self.places).acquire_owned() => place.ok(),
            () = stop.cancelled() => None,
            () = tokio::time::sleep(within) => None,
        }
    }

    /// Adds a job's duration to the estimate that controls prefetching.
    pub(super) fn ran(&self, took: Duration) {
        self.pace.note(took);
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Capacity reserved for a handler's claims, and the queues to claim from. Dropping this frees unused capacity.
#[derive(Debug)]
pub(super) struct Asked {
    served: Arc<Served>,
    hand: OwnedSemaphorePermit,
    sources: Vec<(i32, u16)>,
    pub(super) grabs: Vec<Grab>,
    /// The number of slots reserved for first attempts of newly arrived jobs.
    pub(super) fresh: i64,
    is_probe: bool,
}

/// Result of a claim for one handler.
#[derive(Debug, Default)]
pub(super) struct Got {
    /// The number of jobs or lanes taken from each queue, in the order of `Asked::grabs`.
    pub(super) taken: Vec<i64>,
    /// Whether the query filled all reserved slots. If so, it may have stopped before reading every queue.
    pub(super) is_full: bool,
    /// How long the handler's rate limit or circuit breaker prevents it from starting more jobs.
    pub(super) dry_for: Option<Duration>,
    /// Whether some first attempts had been due for a long time, which indicates a backlog.
    pub(super) is_behind: bool,
}

impl Asked {
    pub(super) fn places(&self) -> i64 {
        self.hand.num_permits() as i64
    }

    pub(super) fn handler(&self) -> &Handler {
        &self.served.handler
    }

    /// The handler's rate limit, if it has one.
    pub(super) fn limit(&self) -> Option<Limit> {
        self.served.handler.limit().map(|(rate, burst)| Limit::new(rate, burst))
    }

    /// The name of the handler's circuit breaker, if the next job would be that breaker's probe.
    pub(super) fn probes(&self) -> Option<&str> {
        self.served.handler.breaker.as_deref().filter(|_| self.is_probe)
    }

    pub(super) fn has(&self, subscription: i32) -> bool {
        self.sources.iter().any(|(id, _)| *id == subscription)
    }

    /// Returns the subscriptions from which one job may be retried early, to probe the circuit breaker. Returns `None`
    /// if less than `HASTEN_EVERY` has passed since the last early retry.
    pub(super) fn hastens(&self) -> Option<Vec<i32>> {
        let mut last = locked(&self.served.hastened);
        if last.is_some_and(|last| last.elapsed() < HASTEN_EVERY) {
            return None;
        }
        *last = Some(Instant::now());
        Some(self.sources.iter().map(|(id, _)| *id).collect())
    }

    /// Whether to retry a job early to test a failing destination that has not been called for a while. Always false if
    /// the handler has a custom retry schedule. `started` is the number of jobs that were just claimed.
    pub(super) fn needs_retest(&self, started: usize, breakers: &Breakers) -> bool {
        let Handler { policy, breaker, .. } = self.handler();
        let schedule = |of: &Policy| (of.attempts, of.backoff_base, of.backoff_cap, of.retry.len());
        let name = breaker.as_ref().filter(|_| schedule(policy) == schedule(&Policy::default()));
        let interval = name.filter(|_| started == 0).and_then(|name| breakers.retest_interval(name));
        let mut last = locked(&self.served.last_tried);
        let is_due = interval.is_some_and(|interval| last.elapsed() >= interval);
        if is_due || started > 0 {
            *last = Instant::now();
        }
        is_due
    }

    /// Records the result of a claim query, so that the next query divides the slots fairly.
    pub(super) fn got(&self, got: &Got) {
        locked(&self.served.shares).got(&self.sources, &self.grabs, &got.taken, got.is_full);
        self.served.is_behind.store(got.is_behind, Ordering::Relaxed);
        *locked(&self.served.dry_until) = got.dry_for.and_then(|wait| Instant::now().checked_add(wait));
    }

    /// Takes the permit for one claim out of the reserved capacity.
    pub(super) fn take_one(&mut self) -> Option<(Arc<Served>, OwnedSemaphorePermit)> {
        Some((Arc::clone(&self.served), self.hand.split(1)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handler::{Context, Raw, on};

    #[test]
    fn only_short_runs_are_claimed_ahead_and_one_long_run_ends_it() {
        let pace = Pace::default();
        (0..SHORT_RUNS).for_each(|_| pace.note(Duration::from_millis(1)));
        assert_eq!((pace.ahead(4), pace.ahead(100)), (200, 5000));
        pace.note(Duration::from_secs(1));
        assert_eq!(pace.ahead(4), 0);
    }
    #[tokio::test]
    async fn runs_under_old_settings_count_for_the_new_concurrency() {
        let handler =
            |places| on("*", &["*"]).name("h").concurrency(places).run(async |_: Raw, _: &mut Context| Ok(()));
        let stop = CancellationToken::new();
        let three = Served::new(handler(3), [1; 3], 1);
        let mut running = Vec::new();
        for _ in 0..3 {
            running.extend(three.place(Duration::from_secs(10), &stop).await);
        }
        let one = three.followed_by(handler(1), [1; 3], 1);
        // Yield, so that the background task that lowers the concurrency limit can start.
        tokio::task::yield_now().await;
        running.truncate(1);
        assert!(one.place(Duration::from_millis(20), &stop).await.is_none(), "the last of three still runs");
        running.clear();
        let only = one.place(Duration::from_secs(10), &stop).await.expect("its one place");
        assert!(one.place(Duration::from_millis(20), &stop).await.is_none());
        let two = one.followed_by(handler(2), [1; 3], 1);
        assert!(two.place(Duration::from_secs(10), &stop).await.is_some());
        drop(only);
    }
}
