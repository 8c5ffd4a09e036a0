//! **Deliver**: wake → claim → run → decide → store.
//!
//! Promise: within a lane, jobs run one at a time in received order. A handler's effects and its job's completion
//! commit together or not at all. A worker that lost its claim changes nothing.
//!
//! A worker sends heartbeats at the interval `heartbeat`. If none arrives for the duration `lease`, any process may
//! revoke the worker's claims. A worker whose heartbeats fail stops starting jobs before its lease expires. So a worker
//! that is cut off from the database does not start a job that another worker has taken over.

mod active_handler;
mod attempt;
#[cfg(test)]
#[path = "../../tests/engine/backlog_benchmark.rs"]
mod backlog_benchmark;
mod bucket;
mod claim;
mod claim_request;
mod claiming;
mod cut_off;
pub(crate) mod dead_calls;
mod event;
mod heartbeat;
mod low_water;
mod main_loop;
#[cfg(test)]
#[path = "../../tests/engine/model/mod.rs"]
pub(crate) mod model;
mod own_claims;
mod payload;
mod permit;
mod pull_workers;
pub(crate) mod rescue;
mod rotation;
mod savepoints;
mod scout;
mod share;
mod slots;
pub(crate) mod stall;
mod streaks;
mod survey;
mod suspects;
mod unclaim;
mod update_batches;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use sqlx::PgPool;
use tokio::sync::{Notify, Semaphore};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use crate::answers::Answers;
use crate::breaker::{self, Breakers};
use crate::database::{Continuity, HandlersPool, Pools, Replication};
use crate::handler::{Handler, SharedState};
use crate::registry::RoutingTable;
use crate::sealing::DataKeys;
use crate::telemetry::traces::Tracer;
use crate::wake::Wake;
use update_batches::UpdateBatches;

pub(crate) use attempt::AttemptResult;
#[cfg(any(test, fuzzing))]
pub(crate) use event::delivery;
pub(crate) use event::placed_delivery;
pub(crate) use heartbeat::{beat, introduce};
pub use pull_workers::Pulls;
pub(crate) use pull_workers::{PullError, Ticket};
pub(crate) use scout::scout;
pub(crate) use stall::watch;
pub(crate) use streaks::store_streaks;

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

/// How long a transaction may sit idle while storing a result. It holds a lane's lock, which can block ingest and crash
/// recovery.
const IDLE_AT_MOST: Duration = Duration::from_secs(5);

/// The timeout for a worker's queries. It is long enough to wait for a lane that another transaction has locked, but
/// well below the usual lease. The timeout is at least two seconds, so that queries to a busy database do not time out
/// just because the lease is very short.
fn query_timeout(lease: Duration) -> Duration {
    (lease / 2).max(Duration::from_secs(2))
}

fn sooner(a: Option<Duration>, b: Option<Duration>) -> Option<Duration> {
    a.into_iter().chain(b).min()
}

/// The state that a worker shares with the rest of its gateway.
pub(crate) struct Shared {
    pub(crate) state: Arc<SharedState>,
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
    /// Begins and commits the transactions of `lent`.
    handlers_pool: Arc<HandlersPool>,
    replication: Replication,
    continuity: Arc<Continuity>,
    pub(crate) settings: Settings,
    pub(crate) state: Arc<SharedState>,
    pub(crate) wake: Arc<Wake>,
    pub(crate) stop: CancellationToken,
    /// Cancelling this token aborts all running handlers, or asks them to stop their programs.
    abort: CancellationToken,
    heartbeats: heartbeat::Heartbeats,
    pub(crate) breakers: Arc<Breakers>,
    answers: Arc<Answers>,
    data_keys: Arc<DataKeys>,
    handlers: ArcSwap<active_handler::HandlerList>,
    survey: survey::Survey,
    streaks: streaks::Streaks,
    /// Wakes the scout when a search has skipped the front of a queue.
    front_skipped: Notify,
    update_batches: UpdateBatches,
    memory: payload::Memory,
    /// Held while a payload is read with a separate query, so that only one such query runs at a time.
    reading_payload: tokio::sync::Mutex<()>,
    own_claims: Arc<own_claims::OwnClaims>,
    /// Has one permit, for a job that is suspected of crashing workers.
    suspect: Arc<Semaphore>,
    running: TaskTracker,
    /// The claims that get time to stop their programs after `abort`.
    with_programs: TaskTracker,
    /// Increases by one whenever a handler is called, a handler returns, or a result is stored.
    progress: AtomicU64,
    /// Why the worker's loop ended before it was asked to stop.
    pub(crate) crashed: OnceLock<String>,
    tracer: Option<Tracer>,
    /// Wakes pull workers' pending claim requests when there may be work.
    changed: Notify,
    /// The cached registry for pull workers' claim requests. A request holds the lock while it searches for jobs, so
    /// only one request searches at a time.
    pulling: tokio::sync::Mutex<Option<RoutingTable>>,
}

impl Worker {
    pub(crate) fn new(pools: &Pools, settings: Settings, handlers: Vec<Handler>, shared: Shared) -> Self {
        let Shared { state, wake, answers, data_keys, stop, tracer } = shared;
        let (abort, running, timeout) = (CancellationToken::new(), TaskTracker::new(), query_timeout(settings.lease));
        let worker = Self {
            id: Uuid::new_v4(),
            breakers: Breakers::new(pools.operator.clone(), settings.breaker, Arc::clone(&wake), abort.clone()).into(),
            update_batches: UpdateBatches::start(&pools.engine, timeout),
            memory: payload::Memory::new(settings.memory),
            reading_payload: tokio::sync::Mutex::default(),
            heartbeats: heartbeat::Heartbeats::new(settings.lease),
            pool: pools.engine.clone(),
            lent: pools.handlers.clone(),
            handlers_pool: Arc::new(HandlersPool::new(&pools.handlers)),
            replication: pools.replication.clone(),
            continuity: Arc::clone(&pools.continuity),
            settings,
            state,
            wake,
            stop,
            abort,
            answers,
            data_keys,
            handlers: ArcSwap::default(),
            survey: survey::Survey::default(),
            streaks: streaks::Streaks::default(),
            front_skipped: Notify::new(),
            own_claims: Arc::default(),
            suspect: suspects::slot(),
            running,
            with_programs: TaskTracker::new(),
            progress: AtomicU64::new(0),
            crashed: OnceLock::new(),
            tracer,
            changed: Notify::new(),
            pulling: tokio::sync::Mutex::default(),
        };
        worker.set_handlers(handlers, &BTreeSet::new(), worker.settings.release, worker.settings.config_hash.clone());
        worker
    }

    /// The handlers that the worker runs now.
    pub(crate) fn definitions(&self) -> Vec<Handler> {
        self.handlers.load().all.iter().map(|active| Handler::clone(&active.handler)).collect()
    }

    fn note_progress(&self) {
        self.progress.fetch_add(1, Ordering::Relaxed);
    }

    /// The timeout for the worker's database queries.
    fn timeout(&self) -> Duration {
        query_timeout(self.settings.lease)
    }
}
