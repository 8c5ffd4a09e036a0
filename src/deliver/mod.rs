//! **Deliver**: wake → claim → run → decide → settle.
//!
//! Promise: within a lane, jobs run one at a time in received order. A handler's effects and its job's completion
//! commit together or not at all. A worker that lost its claim changes nothing.
//!
//! A worker sends heartbeats at the interval `heartbeat`. If none arrives for the duration `lease`, any process may
//! revoke the worker's claims. A worker whose heartbeats fail stops starting jobs before its lease expires. A network
//! partition therefore causes a retry, not a double run.

#[cfg(test)]
mod backlog_benchmark;
mod bucket;
pub(crate) mod claim;
mod execute;
mod hand_back;
mod heartbeat;
mod low_water;
#[cfg(test)]
pub(crate) mod model;
mod own_claims;
mod patience;
mod paused;
mod payload;
mod permit;
mod pull;
pub(crate) mod rescue;
mod savepoints;
mod served;
mod serving;
mod settle;
mod share;
mod spans;
pub(crate) mod standstill;
mod suspects;
mod work;

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use sqlx::PgPool;
use tokio::sync::{Mutex, Notify, OwnedSemaphorePermit};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use crate::answers::Answers;
use crate::breaker::{self, Breakers};
use crate::database::{Pools, single};
use crate::handler::{Handler, State};
use crate::registry::{self, Plan};
use crate::sealing::DataKeys;
use crate::telemetry::traces::Tracer;
use crate::telemetry::{self, outage};
use crate::wake::Wake;
use claim::Claim;
use hand_back::{Back, give_back};
use low_water::LowWater;
use own_claims::Live;
use patience::answered;
use paused::Paused;
use payload::{Memory, Reader};
use served::{Asked, Asking, Served};
use serving::Serving;
use settle::Settler;
use suspects::Suspects;

#[cfg(any(test, fuzzing))]
pub(crate) use execute::delivery;
pub(crate) use heartbeat::{Pulse, beat, introduce};
pub use pull::Pulls;
pub(crate) use pull::{Refused, Ticket, Verdict};
pub(crate) use standstill::watch;

/// A worker's settings.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub(crate) poll: Duration,
    pub(crate) heartbeat: Duration,
    pub(crate) lease: Duration,
    pub(crate) lane_claim: i64,
    pub(crate) lane_turn: Duration,
    /// Memory for the large payloads of running jobs, in bytes.
    pub(crate) memory: usize,
    pub(crate) release: i64,
    pub(crate) config_hash: String,
    /// The relative shares of a handler's concurrency for first attempts, retries and replays.
    pub(crate) shares: [u32; 3],
    pub(crate) breaker: breaker::Policy,
}

/// The minimum sleep between two searches for work, even if a job is due sooner.
const SHORTEST_REST: Duration = Duration::from_millis(5);

/// The minimum time between searches for work while no handler has room for another claim.
const WHILE_FULL: Duration = Duration::from_millis(50);

/// How long the worker pauses after it failed to claim jobs.
const AFTER_FAILURE: Duration = Duration::from_secs(1);

/// The result of polling the database for ready jobs.
enum Looked {
    Claimed,
    Nothing {
        /// The time until work is expected, if known. The worker never waits longer than the poll interval.
        again_in: Option<Duration>,
    },
}

fn sooner(a: Option<Duration>, b: Option<Duration>) -> Option<Duration> {
    a.into_iter().chain(b).min()
}

/// The state that a worker shares with the rest of its gateway.
pub(crate) struct Shared {
    pub(crate) state: Arc<State>,
    /// Signals that there may be work.
    pub(crate) wake: Arc<Wake>,
    /// The open HTTP requests in this process that are waiting for a handler to produce their response.
    pub(crate) answers: Arc<Answers>,
    /// The keys that encrypt and decrypt payloads.
    pub(crate) data_keys: Arc<DataKeys>,
    /// Cancelled when no more jobs may start.
    pub(crate) stop: CancellationToken,
    /// The OpenTelemetry tracer, or `None` if tracing is disabled.
    pub(crate) tracer: Option<Tracer>,
}

/// A process's worker.
#[derive(Debug)]
pub(crate) struct Worker {
    /// The worker's id. Each process generates a new id, so that it never mistakes an earlier process's claims for its
    /// own.
    pub(crate) id: Uuid,
    /// The connections for the worker's own queries. To avoid deadlocks, a task that holds one of these connections
    /// never waits for a second.
    pub(crate) pool: PgPool,
    /// The connection pool for handlers' transactions.
    lent: PgPool,
    pub(crate) settings: Settings,
    pub(crate) state: Arc<State>,
    pub(crate) wake: Arc<Wake>,
    pub(crate) stop: CancellationToken,
    /// Cancelling this token aborts all running handlers.
    cut: CancellationToken,
    pub(crate) pulse: Pulse,
    pub(crate) breakers: Arc<Breakers>,
    answers: Arc<Answers>,
    data_keys: Arc<DataKeys>,
    serving: ArcSwap<Serving>,
    settler: Settler,
    reader: Reader,
    memory: Memory,
    live: Arc<Live>,
    low_water: LowWater,
    paused: Paused,
    suspects: Suspects,
    running: TaskTracker,
    /// Counts each time that a handler is called, a handler returns, or a result is stored.
    moves: AtomicU64,
    /// Why the worker's loop ended before it was asked to stop.
    pub(crate) crashed: OnceLock<String>,
    looks: AtomicUsize,
    tracer: Option<Tracer>,
    /// Wakes pull workers' pending claim requests when there may be work.
    changed: Notify,
    /// The cached registry for pull workers' claim requests. A request holds the lock while it searches for jobs, so
    /// only one request searches at a time.
    pulling: Mutex<Option<Plan>>,
}

impl Worker {
    pub(crate) fn new(pools: &Pools, settings: Settings, handlers: Vec<Handler>, shared: Shared) -> Self {
        let Shared { state, wake, answers, data_keys, stop, tracer } = shared;
        let cut = CancellationToken::new();
        let breakers = Breakers::new(pools.operator.clone(), settings.breaker, Arc::clone(&wake), cut.clone());
        handlers.iter().filter_map(|handler| handler.breaker.as_ref()).for_each(|name| breakers.watch(name));
        let count = handlers.len();
        let served =
            handlers.into_iter().map(|handler| Arc::new(Served::new(handler, settings.shares, count))).collect();
        let serving = Serving::new(served, settings.release, settings.config_hash.clone());
        let (running, patience) = (TaskTracker::new(), patience::patience(settings.lease));
        Self {
            id: Uuid::new_v4(),
            settler: Settler::start(pools.engine.clone(), patience),
            reader: Reader::start(&pools.engine, Arc::clone(&data_keys), patience, running.clone()),
            memory: Memory::new(settings.memory),
            pulse: Pulse::new(settings.lease),
            pool: pools.engine.clone(),
            lent: pools.worker.clone(),
            settings,
            state,
            wake,
            stop,
            cut,
            breakers: Arc::new(breakers),
            answers,
            data_keys,
            serving: ArcSwap::from_pointee(serving),
            live: Arc::default(),
            low_water: LowWater::default(),
            paused: Paused::default(),
            suspects: Suspects::default(),
            running,
            moves: AtomicU64::new(0),
            crashed: OnceLock::new(),
            looks: AtomicUsize::new(0),
            tracer,
            changed: Notify::new(),
            pulling: Mutex::default(),
        }
    }

    /// Claims and runs jobs until `stop` is cancelled. Claimed jobs that have not started are then handed back at once.
    /// Running jobs get the time `grace` to finish. After that they are cancelled and requeued as interrupted.
    pub(crate) async fn run(self: Arc<Self>, grace: Duration) {
        let mut plan: Option<Plan> = None;
        while !self.stop.is_cancelled() {
            let looked = self.look(&mut plan).await;
            outage::noted("claim", &looked);
            match looked {
                // Poll again immediately, because more jobs may be ready.
                Ok(Looked::Claimed) => {}
                Ok(Looked::Nothing { again_in }) => self.rest(again_in).await,
                Err(_) => {
                    metrics::counter!(telemetry::CLAIM_FAILURES).increment(1);
                    // Back off after the error. Notifications of new jobs do not end this pause early.
                    let _stopped = tokio::time::timeout(AFTER_FAILURE, self.stop.cancelled()).await;
                }
            }
        }
        self.running.close();
        if tokio::time::timeout(grace, self.running.wait()).await.is_err() {
            tracing::warn!(left = self.running.len(), "worker.grace_over: handlers that still run are stopped");
            // Stop the handlers: an open transaction would hold its connection and keep the process from exiting.
            self.cut.cancel();
            // A handler that blocks its thread can't be cancelled. Crash recovery requeues its job after this worker's
            // heartbeats have stopped.
            if tokio::time::timeout(self.patience(), self.running.wait()).await.is_err() {
                tracing::error!(
                    left = self.running.len(),
                    "worker.blocked: some handlers block their thread and can't be stopped; the process ends without them"
                );
            }
        }
    }

    /// Sleeps until the worker is notified of new jobs, or until `again_in` or the poll interval has elapsed.
    async fn rest(&self, again_in: Option<Duration>) {
        let (poll, began) = (self.settings.poll, Instant::now());
        let rested =
            tokio::time::sleep(again_in.map_or(poll, |soon| soon.clamp(SHORTEST_REST, poll.max(SHORTEST_REST))));
        tokio::pin!(rested);
        loop {
            tokio::select! {
                () = self.wake.poked() => self.changed.notify_waiters(),
                () = self.stop.cancelled() => return,
                () = &mut rested => return,
            }
            // Every finished job wakes this loop. While all handlers are full, nothing can be claimed, so wake-ups are
            // ignored for the duration `WHILE_FULL`. After that, the worker polls anyway to notice operators' changes.
            if began.elapsed() >= WHILE_FULL || !self.serving().served.iter().all(|served| served.is_full()) {
                return;
            }
        }
    }

    /// The timeout for the worker's database queries.
    fn patience(&self) -> Duration {
        patience::patience(self.settings.lease)
    }

    /// Searches for work once, for every handler that has free slots and is not blocked by a breaker or a rate limit.
    async fn look(self: &Arc<Self>, plan: &mut Option<Plan>) -> sqlx::Result<Looked> {
        if !self.pulse.covers(Instant::now()) {
            // The last heartbeat is too old to claim jobs safely. Retry soon, because this call may have consumed a
            // notification of new jobs, and the next regular poll may be much later.
            return Ok(Looked::Nothing { again_in: Some(AFTER_FAILURE) });
        }
        let plan = answered(self.patience(), self.current(plan)).await?;
        self.breakers.refresh().await;
        let (mut asked, mut again_in) = (Vec::new(), None);
        // Rotate the order of handlers, so that the same handler does not always get a shared resource first.
        let served = &self.serving().served;
        let (before, from) = served.split_at(self.looks.fetch_add(1, Ordering::Relaxed) % served.len().max(1));
        for served in from.iter().chain(before) {
            match served.ask(plan, &self.breakers) {
                Asking::This(this) => asked.push(this),
                Asking::NotNow(wait) => again_in = sooner(again_in, wait),
            }
        }
        if asked.is_empty() {
            return Ok(Looked::Nothing { again_in });
        }
        self.claim(asked, again_in).await
    }

    /// Claims jobs for these handlers, and starts them.
    async fn claim(self: &Arc<Self>, mut asked: Vec<Asked>, mut again_in: Option<Duration>) -> sqlx::Result<Looked> {
        let number = self.live.number();
        let claimed = answered(self.patience(), claim::claim(self, &asked, &number, None, Instant::now())).await?;
        for (asked, got) in asked.iter().zip(&claimed.got) {
            asked.got(got);
            again_in = sooner(again_in, got.dry_for);
            if asked.probes().is_some() && got.dry_for.is_some() {
                self.breakers.doubt();
            }
        }
        again_in = sooner(again_in, claimed.again_in);
        let is_empty = claimed.claims.is_empty();
        for claim in claimed.claims {
            let asked = asked.iter_mut().find(|asked| asked.has(claim.subscription()));
            if let Some((served, hand)) = asked.and_then(Asked::take_one) {
                self.running.spawn(Arc::clone(self).start(served, claim, hand));
            }
        }
        Ok(if is_empty { Looked::Nothing { again_in } } else { Looked::Claimed })
    }

    async fn start(self: Arc<Self>, served: Arc<Served>, mut claim: Claim, hand: OwnedSemaphorePermit) {
        const WHY: &str = "its worker stopped before it ended";
        let (held, token) = (claim.held(), claim.token());
        tokio::select! {
            () = work::work(&self, &served, &mut claim) => {}
            () = self.cut.cancelled() => Box::pin(give_back(&self, held, token, Back::Interrupted(WHY))).await,
        }
        // Drop the claim before waking the worker. If its job is suspected of crashing workers, the claim prevents the
        // worker from starting another such job.
        drop((hand, claim));
        // Wake the worker: a concurrency slot is now free, and the lane may have more jobs.
        self.wake.poke_local();
    }

    /// Reloads the registry and the list of paused subscriptions if they have changed, and returns the registry. A
    /// reload is needed because a new source may add subscriptions for this worker's handlers.
    async fn current<'a>(&self, plan: &'a mut Option<Plan>) -> sqlx::Result<&'a Plan> {
        let generation = {
            let mut conn = single(&self.pool).await?;
            let dates = crate::store::registry::dates(&mut conn).await?;
            if !self.paused.is_of(dates) {
                self.paused.learn(dates, crate::store::pauses::subscriptions(&mut conn).await?);
            }
            dates.0
        };
        if plan.as_ref().is_none_or(|plan| plan.generation != generation) {
            *plan = None;
        }
        match plan {
            Some(plan) => Ok(plan),
            None => Ok(plan.insert(registry::load(&self.pool).await?)),
        }
    }
}
