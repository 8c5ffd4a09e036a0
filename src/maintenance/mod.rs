//! Runs background maintenance: creates partitions ahead of time, requeues the jobs of crashed workers, corrects lane
//! counters and deletes expired data.
//!
//! Any number of gateways may run maintenance at once. Every task is safe to repeat, and none blocks incoming webhooks.

mod clock;
mod held_days;
pub(crate) mod incidents;
mod kept_days;
pub(crate) mod key_rotation;
mod lane_counters;
mod retention;
mod round;
mod unserved;

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use sqlx::PgPool;
use tokio::sync::Notify;
use tokio::time::interval;

use crate::config::Retention;
use crate::database::{begin, partition_creation, query, single, with_timeout};
use crate::deliver::rescue::{self, Contact};
use crate::sealing::DataKeys;
use crate::store::{breakers, compensations, configuration, erasures, lanes, refusals, request_keys};
use crate::telemetry::outage;
use retention::Sweep;

/// The interval between runs of the slower maintenance tasks.
const SLOW: Duration = Duration::from_secs(60);
/// How often to reject jobs whose approval deadline has passed.
const EXPIRE: Duration = Duration::from_secs(10);
/// How long an unused circuit breaker's row is kept after its open period has ended. This exceeds the longest default
/// retry delay (`backoff_cap`), so the row still exists when a waiting job is retried.
const UNUSED_BREAKER: Duration = Duration::from_secs(2 * 3600);
/// The timeout for one maintenance task. It can be generous, because Postgres also has a timeout for each statement.
const TIME_LIMIT: Duration = Duration::from_secs(60);
const LANES_A_BATCH: u64 = 1000;
const REFUSALS_A_BATCH: u64 = 1000;
const JOBS_A_BATCH: i64 = 1000;
/// The maximum number of batches of idle lanes to delete per tick, so that the other maintenance tasks get their turn.
const LANE_BATCHES: u32 = 20;

/// The settings of maintenance.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub(crate) lease: Duration,
    pub(crate) rescues: u32,
    pub(crate) data_keys: Arc<DataKeys>,
    /// Notified when the retention in force has changed.
    pub(crate) retention_changed: Arc<Notify>,
}

/// Runs maintenance until the future is dropped. Every task is one transaction or can be interrupted safely. Crash
/// recovery runs four times per lease, so that lost jobs are requeued promptly. Slow tasks run concurrently and do not
/// delay it.
pub(crate) async fn run(pool: PgPool, settings: Settings) {
    let Settings { lease, rescues, .. } = settings;
    let pool = &pool;
    let rescuing = async {
        let mut tick = interval(lease / 4);
        let mut contact = Contact::default();
        loop {
            tick.tick().await;
            noted("rescue", rescue::rescue(pool, lease, rescues, &mut contact)).await;
        }
    };
    // As often as crash recovery, because a jump of the clock can stall jobs until their due times are corrected.
    let following_clock = async {
        let mut tick = interval(lease / 4);
        let mut followed = clock::Followed::default();
        loop {
            tick.tick().await;
            noted("clock_set", clock::follow(pool, &mut followed)).await;
        }
    };
    tokio::join!(
        rescuing,
        // As often as crash recovery, because a worker whose lease expires may have been the last to run a handler.
        every(lease / 4, "handlers", || unserved::report(pool, lease)),
        following_clock,
        keep_forever(pool, &settings),
        every(EXPIRE, "held", || crate::operations::approval::expire(pool)),
    );
}

async fn every<T, Work>(period: Duration, task: &'static str, work: impl Fn() -> Work)
where
    Work: Future<Output = sqlx::Result<T>>,
{
    let mut tick = interval(period);
    loop {
        tick.tick().await;
        noted(task, work()).await;
    }
}

async fn keep_forever(pool: &PgPool, settings: &Settings) {
    let mut tick = interval(SLOW);
    let mut sweep = Sweep::default();
    let mut kept = kept_days::KeptDays::default();
    let mut held = held_days::HeldDays::new(&settings.data_keys);
    // The first run covers the changes until now.
    settings.retention_changed.notified().now_or_never();
    loop {
        tokio::select! {
            _ = tick.tick() => {}
            () = settings.retention_changed.notified() => {}
        }
        let mut round = round::Round::default();
        // A failed task does not stop the others.
        round.run("partitions", partition_creation::ensure(pool)).await;
        round.run("lanes", async { purge_lanes(pool, in_force(pool).await?.receipts).await }).await;
        round.run("breakers", query(pool, async |conn| breakers::forget_unused(conn, UNUSED_BREAKER).await)).await;
        round.run("audit", lane_counters::correct(pool)).await;
        round.run("retired", crate::operations::handlers::retire::sweep(pool)).await;
        round.run("compensations", publish_compensations(pool)).await;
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

/// Reads the retention in force. Each task that deletes reads it anew, because an earlier task may have taken a minute.
async fn in_force(pool: &PgPool) -> sqlx::Result<Retention> {
    Ok(configuration::limits(&mut *single(pool).await?).await?.retention())
}

/// Runs a maintenance task with a timeout, and logs the result. A failure or timeout does not stop other tasks.
async fn noted<T>(task: &'static str, result: impl Future<Output = sqlx::Result<T>>) {
    outage::noted(task, &with_timeout(TIME_LIMIT, result).await);
}

/// Publishes the missing compensations of dead jobs. Compensations are normally published when a job is marked dead. A
/// compensation can be missing if, for example, a worker lost its claim and finished a durable step when the job was
/// already dead. The transaction locks the dead jobs, so that an operator can't requeue them at the same time.
async fn publish_compensations(pool: &PgPool) -> sqlx::Result<()> {
    let mut tx = begin(pool).await?;
    let jobs = compensations::left_behind(&mut tx, JOBS_A_BATCH).await?;
    compensations::publish(&mut tx, &jobs).await?;
    tx.commit().await
}

async fn keep_erasures(pool: &PgPool, age: Duration) -> sqlx::Result<()> {
    let mut conn = single(pool).await?;
    erasures::rescan_for_late(&mut conn).await?;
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
        let purged = query(pool, async |conn| refusals::purge(conn, retention, REFUSALS_A_BATCH as i64).await).await?;
        if purged < REFUSALS_A_BATCH {
            return Ok(());
        }
    }
}

async fn purge_lanes(pool: &PgPool, marked: Duration) -> sqlx::Result<()> {
    for _ in 0..LANE_BATCHES {
        let limit = LANES_A_BATCH as i64;
        let purged = query(pool, async |conn| lanes::purge_idle(conn, lanes::IDLE_LANE, marked, limit).await).await?;
        if purged < LANES_A_BATCH {
            break;
        }
    }
    Ok(())
}
