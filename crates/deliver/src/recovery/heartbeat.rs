//! Sends this worker's heartbeats, and notes when they fail.
//!
//! A worker must not appear dead just because its database connections are busy. So heartbeats use the operator pool,
//! which handlers never use: along with a poll, unless the poller is degraded. If API requests and maintenance occupy that
//! whole pool, heartbeats use the engine's pool.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::select_ok;
use hookgate_base::locked;
use hookgate_base::supervisor::Supervisor;
use hookgate_store::database::{Single, single, with_timeout};
use hookgate_store::outage;
use hookgate_store::poller::NEXT_POLL;
use hookgate_store::sql::queue::workers;
use sqlx::PgPool;
use tokio::sync::Notify;

use crate::Worker;
use crate::claim::unclaim::sweep;

/// How long a heartbeat waits for the operator pool before it also tries the engine's pool.
const FALL_BACK_AFTER: Duration = Duration::from_millis(250);

/// How long a heartbeat may take before the database is taken to be away.
const OUTAGE_THRESHOLD: Duration = Duration::from_secs(2);

/// A statement whose connection broke may still be running, so its claims are looked for again after this time.
const LATE_COMMIT_WAIT: Duration = Duration::from_millis(250);

/// Tracks this worker's successful heartbeats, by its own monotonic clock.
#[derive(Debug)]
pub(crate) struct Heartbeats {
    /// How long after a heartbeat this worker assumes that it still holds its claims: three quarters of a lease.
    valid_for: Duration,
    beats: Mutex<Beats>,
}

#[derive(Debug)]
struct Beats {
    last_sent: Instant,
    /// When the last long gap between heartbeats ended. Earlier claims may have been revoked during that gap.
    unbroken_since: Instant,
}

impl Heartbeats {
    pub(crate) fn new(lease: Duration) -> Self {
        let now = Instant::now();
        Self {
            valid_for: lease.mul_f64(0.75),
            beats: Mutex::new(Beats {
                last_sent: now,
                unbroken_since: now,
            }),
        }
    }

    fn record_success(&self, sent: Instant) {
        let mut beats = locked(&self.beats);
        if beats.last_sent.elapsed() >= self.valid_for {
            beats.unbroken_since = Instant::now();
        }
        beats.last_sent = sent;
    }

    /// Whether a claim made at `claimed_at` is guaranteed to be valid still. After a long gap between heartbeats,
    /// another process may have revoked it.
    pub(crate) fn is_claim_valid(&self, claimed_at: Instant) -> bool {
        let beats = locked(&self.beats);
        beats.unbroken_since <= claimed_at && beats.last_sent.elapsed() < self.valid_for
    }
}

impl Worker {
    /// Whether the last heartbeat that was due has not reached the database.
    pub fn is_cut_off(&self) -> bool {
        locked(&self.heartbeats.beats).last_sent.elapsed()
            > self.settings.heartbeat + OUTAGE_THRESHOLD
    }
}

/// Registers the worker. Registration counts as a heartbeat, so the worker has a valid lease before its first claim.
pub async fn introduce(worker: &Worker, pool: &PgPool) -> sqlx::Result<()> {
    let sent = Instant::now();
    let mut conn = connection(worker, pool).await?;
    workers::register(&mut conn, &worker.introduction()).await?;
    conn.done().await?;
    worker.heartbeats.record_success(sent);
    Ok(())
}

/// Starts the tasks that send heartbeats, and that end (sweep) the claims which no task is running. They are separate, so
/// that a slow sweep can't delay a heartbeat.
pub fn start_heartbeats(tasks: &mut Supervisor, worker: &Arc<Worker>, pool: &PgPool) {
    let state = (Arc::clone(worker), pool.clone(), Arc::new(Notify::new()));

    tasks.spawn_after_startup(
        "worker_heartbeat",
        &state,
        |(worker, pool, sweep_due)| async move {
            send_forever(&worker, &pool, &sweep_due).await;
        },
    );
    tasks.spawn_after_startup(
        "orphaned_claims",
        &state,
        |(worker, pool, sweep_due)| async move {
            sweep_forever(&worker, &pool, &sweep_due).await;
        },
    );
    tasks.spawn_after_startup(
        "unconfirmed_claims",
        &state,
        |(worker, _, sweep_due)| async move {
            watch_unconfirmed_claims(&worker, &sweep_due).await;
        },
    );
}

async fn send_forever(worker: &Worker, pool: &PgPool, sweep_due: &Notify) {
    let mut interval = tokio::time::interval(worker.settings.heartbeat);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        interval.tick().await;
        if let Some(has_claims) = send_with_poll(worker).await {
            outage::record_success("heartbeat");
            if has_claims {
                sweep_due.notify_one();
            }
            continue;
        }

        let result = send(worker, pool).await;
        outage::record_result("heartbeat", &result);
        if result.is_ok() {
            sweep_due.notify_one();
        }
    }
}

async fn sweep_forever(worker: &Worker, pool: &PgPool, sweep_due: &Notify) {
    loop {
        sweep_due.notified().await;
        outage::record_result(
            "sweep",
            &with_timeout(worker.timeout(), sweep(worker, pool)).await,
        );
    }
}

/// Requests a sweep when the commit of a claim was not confirmed, and another in case that commit takes effect late.
async fn watch_unconfirmed_claims(worker: &Worker, sweep_due: &Notify) {
    loop {
        worker.own_claims.unconfirmed.notified().await;
        sweep_due.notify_one();
        tokio::time::sleep(LATE_COMMIT_WAIT).await;
        sweep_due.notify_one();
    }
}

async fn connection(worker: &Worker, operator: &PgPool) -> sqlx::Result<Single<'static>> {
    let engine = tokio::time::sleep(FALL_BACK_AFTER).then(|()| single(&worker.pool));
    select_ok([single(operator).boxed(), engine.boxed()])
        .await
        .map(|(conn, _)| conn)
}

/// Sends a heartbeat with the poller's next poll, and returns whether the worker has any claim. Returns `None` if
/// [`send`] has to do it.
async fn send_with_poll(worker: &Worker) -> Option<bool> {
    let sent = Instant::now();
    let within = NEXT_POLL.min(worker.settings.heartbeat / 4);
    let beating = workers::heartbeat_statement(worker.id, &worker.handler_names());
    let has_claims = worker
        .wake
        .poller
        .piggyback::<bool>(beating, within)
        .await
        .flatten()?;
    worker.heartbeats.record_success(sent);
    Some(has_claims)
}

/// Sends one heartbeat. The heartbeat counts from the time of sending, so that a slow response can't make the worker
/// overestimate its remaining lease. The timeout is short enough for another try before the lease expires.
async fn send(worker: &Worker, pool: &PgPool) -> sqlx::Result<()> {
    let sent = Instant::now();
    let within = worker.timeout() / 2;
    let beat = async {
        let mut conn = connection(worker, pool).await?;
        let known = workers::heartbeat(&mut conn, worker.id, &worker.handler_names()).await?;
        conn.done().await?;
        Ok::<_, sqlx::Error>(known)
    };
    let known = with_timeout(within, beat).await?;
    if known {
        worker.heartbeats.record_success(sent);
        return Ok(());
    }
    with_timeout(within, introduce(worker, pool)).await
}
