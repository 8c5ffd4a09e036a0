//! Runs a *round* of the slow maintenance tasks every minute: creates partitions, corrects lane counters, and deletes
//! expired data. Stores which tasks failed, so that every process can report them. While the database is idle, most
//! rounds are skipped: see `activity.rs`.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use hookgate_base::intervals::scaled;
use hookgate_base::sealing::DataKeys;
use hookgate_base::sqlstate::ErrorClass;
use hookgate_config::Retention;
use hookgate_store::database::{
    Pools, begin, partition_creation, query, single, with_timeout, without_rows,
};
use hookgate_store::outage;
use hookgate_store::sql::admin::request_keys;
use hookgate_store::sql::config::{configuration, scripts};
use hookgate_store::sql::effects::compensations;
use hookgate_store::sql::proxy::{proxy_holds, proxy_keys};
use hookgate_store::sql::queue::{breakers, lanes};
use hookgate_store::sql::requests::refusals;
use hookgate_store::sql::retention::{erasures, pages};
use hookgate_telemetry as telemetry;
use sqlx::PgPool;
use tokio::sync::Notify;
use tokio::time::interval;

use crate::activity::Activity;
use crate::expired_rows::ExpiredRows;
use crate::removed_sources::RemovedSources;
use crate::{TIME_LIMIT, archiving, held_days, kept_days, retention};
use hookgate_health::failing_steps::{self, FailingStep};

/// The interval between runs of the slower maintenance tasks.
const ROUND_INTERVAL: Duration = Duration::from_secs(60);
/// After this many ticks, a round also purges empty tables, which finds a missing privilege before it matters.
const FULL_ROUND_EVERY: u64 = 15;
/// How long an unused circuit breaker's row is kept after its open period has ended. This exceeds the longest default
/// retry delay (`backoff_cap`), so the row still exists when a waiting job is retried.
const UNUSED_BREAKER_RETENTION: Duration = Duration::from_secs(2 * 3600);
const COUNTER_BATCH_SIZE: i64 = 500;
const REFUSAL_BATCH_SIZE: u64 = 1000;
const KEY_BATCH_SIZE: i64 = 1000;
const JOB_BATCH_SIZE: i64 = 1000;

/// The outcomes of one run of the tasks.
#[derive(Debug, Default)]
pub(super) struct Round {
    passed: Vec<&'static str>,
    failed: Vec<FailingStep>,
    /// Whether any task returned an error. Unlike `failed`, this includes outages.
    has_errors: bool,
    /// The tables that were empty when the round began.
    empty: Vec<String>,
}

impl Round {
    /// Runs a task with a timeout, and logs the result. An outage of the database says nothing about the task.
    async fn run<T>(&mut self, task: &'static str, work: impl Future<Output = sqlx::Result<T>>) {
        self.record(task, &with_timeout(TIME_LIMIT, work).await);
    }

    /// Like [`Self::run`], for a task that has nothing to do if `tables` are empty.
    async fn run_on<T>(
        &mut self,
        tables: &[&str],
        task: &'static str,
        work: impl Future<Output = sqlx::Result<T>>,
    ) {
        if !tables
            .iter()
            .all(|table| self.empty.iter().any(|name| name == table))
        {
            self.run(task, work).await;
        }
    }

    pub(super) fn record<T>(&mut self, task: &'static str, outcome: &sqlx::Result<T>) {
        outage::record_result(task, outcome);
        let Err(error) = outcome else {
            return self.passed.push(task);
        };
        self.has_errors = true;
        if let Some(class) = ErrorClass::from_error(error).filter(|class| !class.is_outage()) {
            let is_timeout = matches!(
                class,
                ErrorClass::Locked | ErrorClass::Canceled | ErrorClass::Conflict
            );
            self.failed.push(FailingStep {
                step: task.to_owned(),
                error: without_rows(error),
                is_timeout,
            });
        }
    }

    /// Notes the outcome of a task that needs more than the database.
    pub(super) fn record_failure(&mut self, task: &'static str, error: Option<String>) {
        match error {
            Some(error) => self.failed.push(FailingStep {
                step: task.to_owned(),
                error,
                is_timeout: false,
            }),
            None => self.passed.push(task),
        }
    }

    pub(super) async fn store(&self, pool: &PgPool) -> sqlx::Result<()> {
        query(pool, async |conn| {
            failing_steps::store(conn, &self.passed, &self.failed).await
        })
        .await
    }

    /// Like [`Self::store`], with a timeout. Logs the result, and returns whether the outcomes are stored.
    pub(super) async fn end(self, pool: &PgPool) -> bool {
        let stored = with_timeout(TIME_LIMIT, self.store(pool)).await;
        outage::record_result("failing_steps", &stored);
        stored.is_ok()
    }

    /// Like [`Self::end`]. If anything has failed, the next run is due even on an idle database.
    pub(super) async fn end_and_schedule_retry(self, pool: &PgPool, activity: &mut Activity) {
        let has_errors = self.has_errors;
        let is_stored = self.end(pool).await;
        if has_errors || !is_stored {
            activity.require_run();
        }
    }
}

/// Runs a round at each tick, and whenever the active retention has changed. While there is an archive, it leaves
/// the days to whoever waits for `archiving_due`.
pub(super) async fn run_forever(
    Pools {
        operator: pool,
        continuity,
        ..
    }: &Pools,
    data_keys: &Arc<DataKeys>,
    retention_changed: &Notify,
    (has_archive, archiving_due): (bool, &Notify),
) {
    let mut tick = interval(scaled(ROUND_INTERVAL));
    let mut rows = ExpiredRows::default();
    let mut removed = RemovedSources::default();
    let mut kept = kept_days::KeptDays::default();
    let mut held = held_days::HeldDays::new(data_keys);

    // The first run covers the changes until now.
    retention_changed.notified().now_or_never();
    let mut ticks_until_full_round = 0_u64;
    let mut activity = Activity::default();
    loop {
        tokio::select! {
            _ = tick.tick() => ticks_until_full_round = ticks_until_full_round.saturating_sub(1),
            () = retention_changed.notified() => {
                ticks_until_full_round = 0;
                activity.require_run();
            }
        }

        // The archive also depends on its bucket, whose changes the database does not show.
        if !has_archive && !activity.is_run_due(pool).await {
            continue;
        }

        // A round takes its connections unchecked, and must not delete by the limits of a backup.
        let _ = with_timeout(TIME_LIMIT, continuity.require(pool)).await;
        let mut round = Round::default();
        if ticks_until_full_round == 0 {
            ticks_until_full_round = FULL_ROUND_EVERY;
        } else {
            let empty = async { pages::empty_tables(&mut *single(pool).await?).await };
            round.empty = with_timeout(TIME_LIMIT, empty).await.unwrap_or_default();
        }

        // A failed task does not stop the others.
        round
            .run("partitions", partition_creation::ensure(pool))
            .await;
        round
            .run("lanes", async {
                rows.lanes(pool, active_retention(pool).await?.receipts)
                    .await
            })
            .await;

        let breakers = query(pool, async |conn| {
            breakers::delete_unused(conn, UNUSED_BREAKER_RETENTION).await
        });
        round.run_on(&["breakers"], "breakers", breakers).await;
        round.run("audit", correct_lane_counters(pool)).await;
        round
            .run(
                "retired",
                hookgate_operations::handlers::retire::sweep(pool),
            )
            .await;
        round
            .run_on(
                &["compensations"],
                "compensations",
                publish_compensations(pool),
            )
            .await;

        let limits = async { configuration::limits(&mut *single(pool).await?).await };
        match with_timeout(TIME_LIMIT, limits).await {
            Ok(limits) if has_archive || limits.archives() => archiving_due.notify_one(),
            Ok(limits) => {
                round
                    .run(
                        "days",
                        retention::drop_days(pool, &limits.retention(), &mut kept, &mut held, None),
                    )
                    .await;
                round.record_failure(archiving::STEP, None);
            }
            unread => round.record("days", &unread),
        }

        purge_tables(&mut round, pool, &mut rows, &mut removed).await;

        // A task that has failed is tried again, whatever its table holds.
        if !round.failed.is_empty() {
            ticks_until_full_round = 0;
        }
        round.end_and_schedule_retry(pool, &mut activity).await;
    }
}

/// Deletes the expired rows of the tables that are not partitioned by day.
async fn purge_tables(
    round: &mut Round,
    pool: &PgPool,
    rows: &mut ExpiredRows,
    removed: &mut RemovedSources,
) {
    let empty = round.empty.clone();

    round
        .run_on(&["refusals"], "refusals", purge_refusals(pool))
        .await;
    round
        .run_on(&["calls"], "calls", async {
            rows.calls(pool, active_retention(pool).await?.receipts)
                .await
        })
        .await;
    round
        .run_on(&["erasures"], "erasures", maintain_erasures(pool))
        .await;
    round
        .run_on(&["request_keys"], "request_keys", purge_request_keys(pool))
        .await;
    round
        .run_on(
            &["proxy_keys", "proxy_holds"],
            "proxy_keys",
            purge_proxy_keys(pool),
        )
        .await;
    round
        .run(
            "files_seen",
            query(pool, async |conn| {
                hookgate_store::sql::system::restore_counters::record_files(conn, false).await
            }),
        )
        .await;

    round
        .run("guards", async {
            rows.guards(pool, link_retention(pool).await?, &empty).await
        })
        .await;
    round
        .run_on(&["receipts"], "receipts", async {
            rows.receipts(pool, link_retention(pool).await?).await
        })
        .await;
    round
        .run_on(
            &["expired_receipts"],
            "expired_receipts",
            rows.expired_receipts(pool),
        )
        .await;
    round
        .run_on(
            &["erased_events"],
            "erased_events",
            rows.erased_events(pool),
        )
        .await;
    round
        .run_on(
            &["handler_history"],
            "handler_history",
            rows.handler_history(pool),
        )
        .await;

    let replays = async {
        rows.replays(
            pool,
            active_retention(pool)
                .await?
                .receipts
                .max(RESPONSE_RETENTION),
        )
        .await
    };
    round
        .run_on(&["replays", "bulk_replays"], "replays", replays)
        .await;
    round
        .run("former_secrets", async {
            rows.secret_uses(pool, active_retention(pool).await?.receipts)
                .await
        })
        .await;
    round
        .run("removed_sources", async {
            removed.run(pool, link_retention(pool).await?).await
        })
        .await;
    round
        .run_on(
            &["scripts"],
            "scripts",
            query(pool, async |conn| scripts::delete_unused(conn).await),
        )
        .await;
}

/// Reads the active retention. Each task that deletes reads it anew, because an earlier task may have taken a minute.
async fn active_retention(pool: &PgPool) -> sqlx::Result<Retention> {
    Ok(configuration::limits(&mut *single(pool).await?)
        .await?
        .retention())
}

/// How long receipts and guards are kept. They link deliveries to their messages, and the archive must still find these
/// links when it writes a day. That is up to a day after a delivery has expired, and the writing may take another.
async fn link_retention(pool: &PgPool) -> sqlx::Result<Duration> {
    const UNTIL_ARCHIVED: Duration = Duration::from_secs(2 * 86_400);
    let limits = configuration::limits(&mut *single(pool).await?).await?;
    let Retention {
        receipts,
        short,
        standard,
        long,
    } = limits.retention();
    Ok(if limits.archives() {
        receipts.max(short.max(standard).max(long) + UNTIL_ARCHIVED)
    } else {
        receipts
    })
}

/// Publishes the missing compensations of dead jobs. Compensations are normally published when a job is marked dead. A
/// compensation can be missing if, for example, a worker lost its claim and finished a durable step when the job was
/// already dead. The transaction locks the dead jobs, so that an operator can't requeue them at the same time.
async fn publish_compensations(pool: &PgPool) -> sqlx::Result<()> {
    let mut tx = begin(pool).await?;
    let jobs = compensations::lock_unpublished(&mut tx, JOB_BATCH_SIZE).await?;
    compensations::publish(&mut tx, &jobs).await?;
    tx.commit().await
}

async fn maintain_erasures(pool: &PgPool) -> sqlx::Result<()> {
    let age = active_retention(pool).await?.receipts;
    let mut conn = single(pool).await?;
    erasures::rescan_for_late(&mut conn).await?;
    erasures::purge(&mut conn, age).await?;
    conn.done().await
}

/// How long the response to an operator's request with an `Idempotency-Key` is kept for retries.
const RESPONSE_RETENTION: Duration = Duration::from_secs(24 * 3600);

async fn purge_request_keys(pool: &PgPool) -> sqlx::Result<()> {
    let age = active_retention(pool).await?.receipts;
    let mut conn = single(pool).await?;
    request_keys::clear_responses(&mut conn, RESPONSE_RETENTION).await?;
    request_keys::purge(&mut conn, age.max(RESPONSE_RETENTION)).await?;
    conn.done().await
}

/// Leaves the rest to the next round before the task's time is up.
async fn purge_proxy_keys(pool: &PgPool) -> sqlx::Result<()> {
    let retention = &active_retention(pool).await?;
    let began = tokio::time::Instant::now();
    while query(pool, async |conn| {
        proxy_keys::purge(conn, KEY_BATCH_SIZE).await
    })
    .await?
        >= KEY_BATCH_SIZE
        && began.elapsed() < TIME_LIMIT / 2
    {}
    query(pool, async |conn| proxy_holds::purge(conn, retention).await).await
}

async fn purge_refusals(pool: &PgPool) -> sqlx::Result<()> {
    let retention = &active_retention(pool).await?;
    let limit = REFUSAL_BATCH_SIZE as i64;
    while query(pool, async |conn| {
        refusals::purge(conn, retention, limit).await
    })
    .await?
        >= REFUSAL_BATCH_SIZE
    {}
    Ok(())
}

/// Corrects and logs wrong counters. A counter can only be wrong because of a bug or a manual change to the tables.
/// The counter decides whether a lane is claimed, so a wrong one could leave the lane's jobs stuck.
/// Transaction: all corrections commit together.
async fn correct_lane_counters(pool: &PgPool) -> sqlx::Result<()> {
    let mut tx = begin(pool).await?;
    let suspects = lanes::miscounted(&mut tx, COUNTER_BATCH_SIZE).await?;
    if suspects.is_empty() {
        return Ok(());
    }
    let repaired = lanes::recount(&mut tx, &suspects).await?;
    tx.commit().await?;
    for lane in &repaired {
        metrics::counter!(telemetry::LANES_REPAIRED).increment(1);
        tracing::error!(
            subscription = lane.subscription,
            pending = lane.pending,
            counted = lane.counted,
            "lane.repaired"
        );
    }
    Ok(())
}
