//! Runs background maintenance: creates partitions ahead of time, requeues the jobs of crashed workers, corrects lane
//! counters, keeps searches quick, and archives and deletes expired data.
//!
//! Any number of gateways may run maintenance at once. Every task is safe to repeat, and none blocks incoming webhooks.

#![allow(
    missing_docs,
    rustdoc::private_intra_doc_links,
    reason = "most items are public only to the other crates"
)]

mod activity;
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
use hookgate_base::intervals::scaled;
use hookgate_base::sealing::DataKeys;
use hookgate_base::supervisor::Supervisor;
use hookgate_deliver::recovery::rescue::{self, Contact};
use hookgate_store::database::{Pools, single, with_timeout, without_release_checks};
use hookgate_store::outage;
use hookgate_store::poller::{Poller, WorkFlag};
use hookgate_store::sql::queue::scan_cache::ScanCache;
use hookgate_store::sql::queue::{history, unserved};
use sqlx::PgPool;
use tokio::sync::{Mutex, Notify};

use hookgate_archive::Archive;

/// How often to reject jobs whose approval deadline has passed.
const EXPIRE: Duration = Duration::from_secs(10);
/// How often to resume pauses that have reached their end.
const PAUSE_END_INTERVAL: Duration = Duration::from_secs(2);
/// How often to sample the backlog while there are jobs. It is less than the history's shortest interval, so that none is
/// left without a sample.
const BACKLOG_SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
/// The pause between two looks at the standbys.
const WATCH: Duration = Duration::from_secs(1);
/// The timeout for one maintenance task. It can be generous, because Postgres also has a timeout for each statement.
const TIME_LIMIT: Duration = Duration::from_secs(60);

/// Starts the tasks that keep jobs moving. Each of their steps is one transaction, or can be interrupted safely.
pub fn start_job_recovery(
    tasks: &mut Supervisor,
    pool: &PgPool,
    poller: &Poller,
    lease: Duration,
    rescues: u32,
    startup: Startup,
) {
    let state = (pool.clone(), poller.clone());

    // A restarted task must remember a recent outage, or it would take the jobs of workers that are still reconnecting.
    let contact = Arc::new(Mutex::new(None::<Contact>));
    tasks.spawn_after_startup("crash_recovery", &state, move |(pool, poller)| {
        let contact = Arc::clone(&contact);
        let has_waited = startup.has_waited();
        async move {
            let mut contact = contact.lock().await;
            let contact = contact.get_or_insert_with(|| Contact::new(has_waited));
            rescue_forever(&pool, &poller, lease, rescues, contact).await;
        }
    });
    tasks.spawn_after_startup("clock_jumps", &state, move |(pool, poller)| async move {
        follow_clock(&pool, &poller, lease).await;
    });

    // As often as crash recovery, because a worker whose lease expires may have been the last to run a handler.
    tasks.spawn_after_startup(
        "unserved_handlers",
        &state,
        move |(pool, poller)| async move {
            every(
                lease / 4,
                (&poller, &[WorkFlag::Unserved]),
                "handlers",
                || report_unserved(&pool, lease),
            )
            .await;
        },
    );
    tasks.spawn_after_startup("approval_expiry", &state, |(pool, poller)| async move {
        let period = scaled(EXPIRE);
        every(period, (&poller, &[WorkFlag::ExpiredHolds]), "held", || {
            hookgate_operations::approval::expire(&pool)
        })
        .await;
    });
    tasks.spawn_after_startup("pause_expiry", &state, |(pool, poller)| async move {
        every(
            PAUSE_END_INTERVAL,
            (&poller, &[WorkFlag::EndedPauses]),
            "pauses",
            || hookgate_operations::pauses::resume_ended(&pool),
        )
        .await;
    });
}

/// Requeues the jobs of crashed workers four times per lease, so that they run again promptly.
async fn rescue_forever(
    pool: &PgPool,
    poller: &Poller,
    lease: Duration,
    rescues: u32,
    contact: &mut Contact,
) {
    loop {
        let began = Instant::now();
        noted("rescue", rescue::rescue(pool, lease, rescues, contact)).await;
        let mut pause = (lease / 4).saturating_sub(began.elapsed());
        while let Some(seen) = poller.poll(&[WorkFlag::Rescue], pause).await
            && !seen.result.has_flag(WorkFlag::Rescue)
        {
            contact.record(seen.result.now, lease);
            pause = lease / 4;
        }
    }
}

/// Runs as often as crash recovery, because a jump of the clock can stall jobs until their due times are corrected.
async fn follow_clock(pool: &PgPool, poller: &Poller, lease: Duration) {
    let mut tracker = clock::ClockTracker::default();
    loop {
        noted("clock_set", clock::follow(pool, &mut tracker)).await;
        while poller
            .poll(&[], lease / 4)
            .await
            .is_some_and(|seen| tracker.accept_if_steady(&seen))
        {}
    }
}

/// Samples the backlog for the dashboard's charts. Every role does this, because the backlog also grows without workers.
pub async fn sample_backlog(pool: PgPool, poller: Poller) {
    let mut cache = ScanCache::default();
    loop {
        let began = Instant::now();
        let sampling = async {
            let mut conn = single(&pool).await?;
            history::sample_backlog(&mut conn, &mut cache).await?;
            conn.done().await
        };
        noted("backlog", without_release_checks(sampling)).await;
        poller
            .wait_for_next_run(&[WorkFlag::Jobs], began, BACKLOG_SAMPLE_INTERVAL)
            .await;
    }
}

/// Starts the slow tasks: partitions, retention, archiving and search indexes. Each of them can be interrupted safely.
pub fn start_housekeeping(
    tasks: &mut Supervisor,
    pools: Pools,
    lease: Duration,
    data_keys: Arc<DataKeys>,
    retention_changed: Arc<Notify>,
    archive: Option<Archive>,
) {
    search::start(tasks, &pools.operator);

    let state = Arc::new(Housekeeping {
        pools,
        data_keys,
        retention_changed,
        archive,
        archiving_due: Notify::new(),
    });
    tasks.spawn_after_startup("maintenance", &state, |state| async move {
        without_release_checks(round::run_forever(
            &state.pools,
            &state.data_keys,
            &state.retention_changed,
            (state.archive.is_some(), &state.archiving_due),
        ))
        .await;
    });
    tasks.spawn_after_startup("archiving", &state, move |state| async move {
        archiving::run_forever(
            &state.pools.operator,
            state.archive.as_ref(),
            &state.data_keys,
            lease,
            &state.archiving_due,
        )
        .await;
    });

    if state.archive.is_some() {
        tasks.spawn_after_startup("archive_discovery", &state, |state| async move {
            archiving::unadopted::watch(&state.pools.operator, state.archive.as_ref()).await;
        });
        tasks.spawn_after_startup("archive_health_check", &state, |state| async move {
            archiving::probing::watch(&state.pools.operator, state.archive.as_ref()).await;
        });
    }
}

/// What the housekeeping tasks share.
struct Housekeeping {
    pools: Pools,
    data_keys: Arc<DataKeys>,
    retention_changed: Arc<Notify>,
    archive: Option<Archive>,
    /// A maintenance round notifies this to start an archiving pass.
    archiving_due: Notify,
}

/// Keeps the knowledge of the standbys fresh for readiness, workers and the log, until the future is dropped.
pub async fn watch_standbys(pools: Pools) {
    let mut connection = None;
    loop {
        outage::record_result(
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
    (poller, flags): (&Poller, &'static [WorkFlag]),
    task: &'static str,
    work: impl Fn() -> Work,
) where
    Work: Future<Output = sqlx::Result<T>>,
{
    loop {
        let began = Instant::now();
        noted(task, work()).await;
        poller.wait_for_next_run(flags, began, period).await;
    }
}

/// Runs a maintenance task with a timeout, and logs the result. A failure or timeout does not stop other tasks.
async fn noted<T>(task: &'static str, result: impl Future<Output = sqlx::Result<T>>) {
    outage::record_result(task, &with_timeout(TIME_LIMIT, result).await);
}

/// Records which handlers have a live worker. Warns once if a handler has jobs but has had no worker for some time,
/// because it was removed, renamed or not yet deployed. The jobs of such a handler stay queued.
async fn report_unserved(pool: &PgPool, lease: Duration) -> sqlx::Result<()> {
    let mut conn = single(pool).await?;
    unserved::record(&mut conn, lease).await?;
    let told = unserved::take_unreported(&mut conn).await?;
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
