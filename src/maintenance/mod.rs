//! Runs background maintenance: creates partitions ahead of time, requeues the jobs of crashed workers, corrects lane
//! counters and deletes expired data.
//!
//! Any number of gateways may run maintenance at once. Every step is safe to repeat, and none blocks incoming webhooks.

mod clock;
pub(crate) mod incident_reports;
mod kept_days;
pub(crate) mod key_rotation;
mod lane_counters;
mod legal_hold_retention;
mod retention;
mod round;
mod unserved_handlers;

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use sqlx::PgPool;
use tokio::sync::Notify;

use crate::config::Retention;
use crate::database::{begin, partition_creation, single, with_timeout};
use crate::deliver::rescue::{self, Contact};
use crate::sealing::DataKeys;
use crate::store::{breakers, compensations, configuration, erasures, lanes, refusals, request_keys};
use crate::telemetry::outage;
use retention::Sweep;

/// The interval between runs of the slower maintenance tasks.
const SLOW: Duration = Duration::from_secs(60);
/// How long an unused circuit breaker's row is kept after its open period has ended. This exceeds the longest default
/// retry delay (`backoff_cap`), so the row still exists when a waiting job is retried.
const UNUSED_BREAKER: Duration = Duration::from_secs(2 * 3600);
/// The timeout for one maintenance step. It can be generous, because Postgres also has a timeout for each statement.
const TIME_LIMIT: Duration = Duration::from_secs(60);
const LANES_A_STEP: u64 = 1000;
const REFUSALS_A_STEP: u64 = 1000;
const JOBS_A_STEP: i64 = 1000;
/// The maximum number of batches of idle lanes to delete per tick, so that the other maintenance steps get their turn.
const LANE_STEPS: u32 = 20;

/// The settings of maintenance.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub(crate) lease: Duration,
    pub(crate) rescues: u32,
    pub(crate) data_keys: Arc<DataKeys>,
    /// Notified when the retention in force has changed.
    pub(crate) retention_changed: Arc<Notify>,
}

/// Runs maintenance until the future is dropped. Every step is one transaction or can be interrupted safely. Crash
/// recovery runs four times per lease, so that lost jobs are requeued promptly. Slow steps run concurrently and do not
/// delay it.
pub(crate) async fn run(pool: PgPool, settings: Settings) {
    tokio::join!(
        rescue_forever(&pool, &settings),
        watch_forever(&pool, &settings),
        follow_clock(&pool, &settings),
        keep_forever(&pool, &settings),
        expire_forever(&pool)
    );
}

async fn rescue_forever(pool: &PgPool, settings: &Settings) {
    let mut tick = tokio::time::interval(settings.lease / 4);
    let mut contact = Contact::default();
    loop {
        tick.tick().await;
        noted("rescue", rescue::rescue(pool, settings.lease, settings.rescues, &mut contact)).await;
    }
}

/// Checks for handlers without a worker. Runs as often as crash recovery, because a worker whose lease expires may have
/// been the last one that ran a handler.
async fn watch_forever(pool: &PgPool, settings: &Settings) {
    let mut tick = tokio::time::interval(settings.lease / 4);
    loop {
        tick.tick().await;
        noted("handlers", unserved_handlers::unserved(pool, settings.lease)).await;
    }
}

/// Checks for clock jumps. Runs as often as crash recovery, because a jump can stall jobs until their due times are
/// corrected.
async fn follow_clock(pool: &PgPool, settings: &Settings) {
    let mut tick = tokio::time::interval(settings.lease / 4);
    let mut followed = clock::Followed::default();
    loop {
        tick.tick().await;
        noted("clock_set", clock::follow(pool, &mut followed)).await;
    }
}

async fn keep_forever(pool: &PgPool, settings: &Settings) {
    let mut tick = tokio::time::interval(SLOW);
    let (mut sweep, mut kept, mut held) =
        (Sweep::default(), kept_days::Kept::default(), legal_hold_retention::Held::new(&settings.data_keys));
    // The first run covers the changes until now.
    settings.retention_changed.notified().now_or_never();
    loop {
        tokio::select! {
            _ = tick.tick() => {}
            () = settings.retention_changed.notified() => {}
        }
        let mut round = round::Round::default();
        // A failed step does not stop the others.
        round.run("partitions", partition_creation::ensure(pool)).await;
        round.run("lanes", async { purge_lanes(pool, in_force(pool).await?.receipts).await }).await;
        round.run("breakers", forget_breakers(pool)).await;
        round.run("audit", lane_counters::correct(pool)).await;
        round.run("retired", crate::operations::handlers::retire::sweep(pool)).await;
        round.run("compensations", undo_steps(pool)).await;
        round
            .run("days", async { retention::drop_days(pool, &in_force(pool).await?, &mut kept, &mut held).await })
            .await;
        round.run("refusals", async { purge_refusals(pool, &in_force(pool).await?).await }).await;
        round.run("calls", async { retention::purge_calls(pool, in_force(pool).await?.receipts).await }).await;
        round.run("erasures", async { keep_erasures(pool, in_force(pool).await?.receipts).await }).await;
        round.run("request_keys", async { purge_request_keys(pool, in_force(pool).await?.receipts).await }).await;
        round.run("guards", async { retention::purge_guards(pool, in_force(pool).await?.receipts).await }).await;
        round.run("receipts", async { sweep.receipts(pool, in_force(pool).await?.receipts).await }).await;
        round.end(pool).await;
    }
}

/// Reads the retention in force. Each step that deletes reads it anew, because an earlier step may have taken a minute.
async fn in_force(pool: &PgPool) -> sqlx::Result<Retention> {
    Ok(configuration::limits(&mut *single(pool).await?).await?.retention())
}

/// How often to reject jobs whose approval deadline has passed.
const EXPIRE: Duration = Duration::from_secs(10);

async fn expire_forever(pool: &PgPool) {
    let mut tick = tokio::time::interval(EXPIRE);
    loop {
        tick.tick().await;
        noted("held", crate::operations::approval::expire(pool)).await;
    }
}

/// Runs a maintenance step with a timeout, and logs the result. A failure or timeout does not stop other steps.
async fn noted<T>(step: &'static str, result: impl Future<Output = sqlx::Result<T>>) {
    outage::noted(step, &with_timeout(TIME_LIMIT, result).await);
}

/// Publishes the missing compensations of dead jobs. Compensations are normally published when a job is marked dead. A
/// compensation can be missing if, for example, a worker lost its claim and finished a durable step when the job was
/// already dead. The transaction locks the dead jobs, so that an operator can't requeue them at the same time.
async fn undo_steps(pool: &PgPool) -> sqlx::Result<()> {
    let mut tx = begin(pool).await?;
    let jobs = compensations::left_behind(&mut tx, JOBS_A_STEP).await?;
    compensations::publish(&mut tx, &jobs).await?;
    tx.commit().await
}

async fn forget_breakers(pool: &PgPool) -> sqlx::Result<()> {
    let mut conn = single(pool).await?;
    breakers::forget_unused(&mut conn, UNUSED_BREAKER).await?;
    conn.done().await
}

async fn keep_erasures(pool: &PgPool, age: Duration) -> sqlx::Result<()> {
    let mut conn = single(pool).await?;
    erasures::look_for_late(&mut conn).await?;
    erasures::purge(&mut conn, age).await?;
    conn.done().await
}

/// How long the response to an operator's request with an `Idempotency-Key` is kept for retries.
const ANSWER_KEPT: Duration = Duration::from_secs(24 * 3600);

async fn purge_request_keys(pool: &PgPool, age: Duration) -> sqlx::Result<()> {
    let mut conn = single(pool).await?;
    request_keys::forget_answers(&mut conn, ANSWER_KEPT).await?;
    request_keys::purge(&mut conn, age.max(ANSWER_KEPT)).await?;
    conn.done().await
}

async fn purge_refusals(pool: &PgPool, retention: &Retention) -> sqlx::Result<()> {
    loop {
        let mut conn = single(pool).await?;
        let purged = refusals::purge(&mut conn, retention, REFUSALS_A_STEP as i64).await?;
        conn.done().await?;
        if purged < REFUSALS_A_STEP {
            return Ok(());
        }
    }
}

async fn purge_lanes(pool: &PgPool, marked: Duration) -> sqlx::Result<()> {
    for _ in 0..LANE_STEPS {
        let mut conn = single(pool).await?;
        let purged = lanes::purge_idle(&mut conn, lanes::IDLE_LANE, marked, LANES_A_STEP as i64).await?;
        conn.done().await?;
        if purged < LANES_A_STEP {
            break;
        }
    }
    Ok(())
}
