//! Runs background maintenance: creates partitions ahead of time, requeues the jobs of crashed workers, corrects lane
//! counters, keeps searches quick, and archives and deletes expired data.
//!
//! Any number of gateways may run maintenance at once. Every task is safe to repeat, and none blocks incoming webhooks.

pub mod approval_alerts;
mod archiving;
mod clock;
mod expired_rows;
mod held_days;
mod kept_days;
pub mod key_rotation;
mod removed_sources;
mod retention;
mod round;
mod search;
mod sweep;

use std::sync::Arc;
use std::time::{Duration, Instant};

use hookgate_base::Startup;
use hookgate_base::sealing::DataKeys;
use hookgate_deliver::recovery::rescue::{self, Contact};
use hookgate_store::database::{Pools, single, sparing, with_timeout};
use hookgate_store::lookout::{Lookout, Sign};
use hookgate_store::outage;
use hookgate_store::sql::queue::unserved;
use sqlx::PgPool;
use tokio::sync::Notify;

use crate::archive::Archive;

/// How often to reject jobs whose approval deadline has passed.
const EXPIRE: Duration = Duration::from_secs(10);
/// The pause between two looks at the standbys.
const WATCH: Duration = Duration::from_secs(1);
/// The timeout for one maintenance task. It can be generous, because Postgres also has a timeout for each statement.
const TIME_LIMIT: Duration = Duration::from_secs(60);

/// Keeps jobs moving until the future is dropped. Every task is one transaction or can be interrupted safely. Crash
/// recovery runs four times per lease, so that lost jobs are requeued promptly.
pub async fn watch_jobs(
    pool: PgPool,
    lookout: Lookout,
    lease: Duration,
    rescues: u32,
    startup: Startup,
) {
    let pool = &pool;
    let rescuing = async {
        let mut contact = Contact::new(startup.has_waited());
        loop {
            let began = Instant::now();
            noted("rescue", rescue::rescue(pool, lease, rescues, &mut contact)).await;
            let mut pause = (lease / 4).saturating_sub(began.elapsed());
            while let Some(seen) = lookout.look(&[Sign::Rescue], pause).await
                && !seen.sight.shows(Sign::Rescue)
            {
                contact.note(seen.sight.now, lease);
                pause = lease / 4;
            }
        }
    };
    // As often as crash recovery, because a jump of the clock can stall jobs until their due times are corrected.
    let following_clock = async {
        let mut followed = clock::Followed::default();
        loop {
            noted("clock_set", clock::follow(pool, &mut followed)).await;
            while lookout
                .look(&[], lease / 4)
                .await
                .is_some_and(|seen| followed.goes_on(&seen))
            {}
        }
    };
    tokio::join!(
        rescuing,
        // As often as crash recovery, because a worker whose lease expires may have been the last to run a handler.
        every(lease / 4, (&lookout, &[Sign::Unserved]), "handlers", || {
            report_unserved(pool, lease)
        }),
        following_clock,
        every(EXPIRE, (&lookout, &[Sign::ExpiredHolds]), "held", || {
            crate::features::approval::expire(pool)
        }),
    );
}

/// Runs the slow tasks until the future is dropped: partitions, retention, archiving and search indexes. Each of them can
/// be interrupted safely.
pub async fn run_housekeeping(
    pools: Pools,
    lease: Duration,
    data_keys: Arc<DataKeys>,
    retention_changed: Arc<Notify>,
    archive: Option<Archive>,
) {
    let pool = &pools.operator;
    let archiving_due = Notify::new();

    tokio::join!(
        sparing(search::run_forever(pool)),
        sparing(round::run_forever(
            &pools,
            &data_keys,
            &retention_changed,
            (archive.is_some(), &archiving_due)
        )),
        archiving::run_forever(pool, archive.as_ref(), &data_keys, lease, &archiving_due),
        archiving::unadopted::watch(pool, archive.as_ref()),
        archiving::probing::watch(pool, archive.as_ref()),
    );
}

/// Keeps the knowledge of the standbys fresh for readiness, workers and the log, until the future is dropped.
pub async fn watch_standbys(pools: Pools) {
    let mut connection = None;
    loop {
        outage::noted(
            "standbys",
            &pools
                .replication
                .watch(&pools.operator, &mut connection)
                .await,
        );
        tokio::time::sleep(WATCH).await;
    }
}

/// Runs the work of a command that has no gateway. If its commits wait for a standby, the log says so.
pub async fn watching_standbys<T>(pools: &Pools, work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    if pools.replication.is_required() {
        let watching = async {
            tokio::time::sleep(WATCH).await;
            watch_standbys(pools.clone()).await;
        };
        tokio::select! {
            done = &mut work => return done,
            () = watching => {}
        }
    }
    work.await
}

/// Runs a task at once, and then once in each `period` in which one of its signs shows.
async fn every<T, Work>(
    period: Duration,
    (lookout, signs): (&Lookout, &'static [Sign]),
    task: &'static str,
    work: impl Fn() -> Work,
) where
    Work: Future<Output = sqlx::Result<T>>,
{
    loop {
        let began = Instant::now();
        noted(task, work()).await;
        until_next(lookout, signs, began, period).await;
    }
}

/// Waits for the end of the `period` that `began` with a task's last run, and then for as long as no sign shows.
pub(crate) async fn until_next(
    lookout: &Lookout,
    signs: &'static [Sign],
    began: Instant,
    period: Duration,
) {
    if lookout
        .finds_none(signs, period.saturating_sub(began.elapsed()))
        .await
    {
        lookout.wait(signs, period).await;
    }
}

/// Runs a maintenance task with a timeout, and logs the result. A failure or timeout does not stop other tasks.
async fn noted<T>(task: &'static str, result: impl Future<Output = sqlx::Result<T>>) {
    outage::noted(task, &with_timeout(TIME_LIMIT, result).await);
}

/// Records which handlers have a live worker. Warns once if a handler has jobs but has had no worker for some time,
/// because it was removed, renamed or not yet deployed. The jobs of such a handler stay queued.
async fn report_unserved(pool: &PgPool, lease: Duration) -> sqlx::Result<()> {
    let mut conn = single(pool).await?;
    unserved::note(&mut conn, lease).await?;
    let told = unserved::tell(&mut conn).await?;
    conn.done().await?;
    for handler in told {
        tracing::warn!(
            handler = handler.handler, since = %handler.since, jobs = handler.jobs,
            "handler.unserved: no live worker runs this handler, so its jobs wait; deploy it, move the jobs with \
             `hookgate handlers redrive`, or cancel them with `hookgate handlers retire`"
        );
    }
    Ok(())
}
