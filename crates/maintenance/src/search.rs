//! Keeps searches and traffic charts fast: builds indexes on the partitions of past days, and computes hourly totals.
//!
//! Promise: neither blocks recording, and any number of gateways may do both at once. Without an index or a total, a
//! query returns the same result more slowly.

use std::time::{Duration, Instant};

use chrono::TimeDelta;
use hookgate_base::supervisor::Supervisor;
use hookgate_store::database::{
    acquire, begin, is_pooled, query, single, with_timeout, without_release_checks,
};
use hookgate_store::sql::ordering::ordering_keys;
use hookgate_store::sql::retention::partitions;
use hookgate_store::sql::search::days::{self, Index, Partition};
use hookgate_store::sql::search::hours::{self, Due};
use hookgate_store::sql::system::session;
use sqlx::PgPool;
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::TIME_LIMIT;
use crate::activity::Activity;
use crate::round::Round;
use hookgate_operations::traffic;

/// The interval between two looks for work.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// How long after its end a day or an hour counts as closed.
const CLOSED_AFTER: Duration = Duration::from_secs(5 * 60);
/// How long a gateway has to begin the build that it has reserved.
const RESERVATION_TIMEOUT: Duration = Duration::from_secs(30);
/// The time limit for building one index.
const BUILD_TIMEOUT: Duration = Duration::from_secs(3600);
/// How long one round looks for later attempts and duplicates in hours that are summed up.
const RECOUNT_BUDGET: Duration = Duration::from_secs(2);
/// How often an hour is checked if nothing suggests a change.
const RECHECK_INTERVAL: Duration = Duration::from_secs(24 * 3600);

pub(super) fn start(tasks: &mut Supervisor, pool: &PgPool) {
    tasks.spawn_after_startup("search_indexes", pool, |pool| async move {
        without_release_checks(repeat(&pool, "indexes", || index_days(&pool))).await;
    });
    tasks.spawn_after_startup("traffic_sums", pool, |pool| async move {
        without_release_checks(repeat(&pool, "sums", || sum_hours(&pool))).await;
    });
}

async fn repeat<Work>(pool: &PgPool, step: &'static str, work: impl Fn() -> Work)
where
    Work: Future<Output = sqlx::Result<()>>,
{
    let mut tick = interval(POLL_INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut activity = Activity::default();
    loop {
        tick.tick().await;
        if !activity.is_run_due(pool).await {
            continue;
        }

        let mut round = Round::default();
        round.record(step, &work().await);
        round.end_and_schedule_retry(pool, &mut activity).await;
    }
}

/// Builds the missing indexes, the newest day first. If one can't be built, goes on with the others and then returns
/// that error.
async fn index_days(pool: &PgPool) -> sqlx::Result<()> {
    let mut outcome = Ok(());
    for (partition, index) in with_timeout(TIME_LIMIT, missing_indexes(pool)).await? {
        if !with_timeout(
            TIME_LIMIT,
            query(pool, async |conn| {
                days::reserve(conn, RESERVATION_TIMEOUT).await
            }),
        )
        .await?
        {
            break;
        }

        let began = Instant::now();
        outcome = outcome
            .and(with_timeout(BUILD_TIMEOUT + TIME_LIMIT, build(pool, &partition, index)).await);
        with_timeout(
            TIME_LIMIT,
            query(pool, async |conn| days::release(conn).await),
        )
        .await?;
        throttle(began).await;
    }
    outcome
}

async fn missing_indexes(pool: &PgPool) -> sqlx::Result<Vec<(Partition, Index)>> {
    let mut conn = single(pool).await?;
    let now = partitions::now(&mut conn).await?;
    let open = now
        .checked_sub_signed(TimeDelta::from_std(CLOSED_AFTER).unwrap_or_default())
        .unwrap_or(now)
        .date_naive();
    let closed = days::partitions(&mut conn)
        .await?
        .into_iter()
        .rev()
        .filter(|partition| partition.day < open);
    let all = closed.flat_map(|partition| Index::ALL.map(|index| (partition.clone(), index)));
    Ok(all
        .filter(|(partition, index)| partition.lacks(*index))
        .collect())
}

/// Builds an index on a connection that leaves the pool, so that heartbeats and the API do not wait for it.
async fn build(pool: &PgPool, partition: &Partition, index: Index) -> sqlx::Result<()> {
    // Another gateway may have built it, or dropped the day.
    let is_it = |(other, its): &(Partition, Index)| {
        (&other.class, other.day, *its) == (&partition.class, partition.day, index)
    };
    if !missing_indexes(pool).await?.iter().any(is_it) {
        return Ok(());
    }
    let mut conn = acquire(pool).await?.detach();
    if !is_pooled(pool) {
        days::allow_time(&mut conn, BUILD_TIMEOUT).await?;
    }
    partition.build(&mut conn, index).await?;
    tracing::debug!(class = partition.class, day = %partition.day, ?index, "search.indexed");
    sqlx::Connection::close(conn).await
}

/// Checks the hours that are new or may have changed. If one fails, goes on with the others and then returns that error.
async fn sum_hours(pool: &PgPool) -> sqlx::Result<()> {
    let listing = query(pool, async |conn| {
        hours::follow_days(conn, CLOSED_AFTER).await?;
        hours::due(conn, RECHECK_INTERVAL).await
    });
    let mut outcome = Ok(());
    let mut recounted = Duration::ZERO;
    for due in with_timeout(TIME_LIMIT, listing).await? {
        if recounted > RECOUNT_BUDGET {
            break;
        }

        let began = Instant::now();
        match with_timeout(4 * TIME_LIMIT, check(pool, &due)).await {
            // The database is unavailable, so the other hours would fail too.
            Err(error) if error.as_database_error().is_none() => return Err(error),
            checked => outcome = outcome.and(checked),
        }

        if !due.is_invalid && !due.has_new_places {
            recounted += began.elapsed();
        }
        throttle(began).await;
    }
    outcome
}

/// Sums up an hour again if its rows have changed. Transaction: the sums commit together with the hour's state.
async fn check(pool: &PgPool, due: &Due) -> sqlx::Result<()> {
    let mut tx = begin(pool).await?;
    if !due.lock(&mut tx).await? {
        return Ok(());
    }
    session::set_statement_timeout(&mut tx, TIME_LIMIT).await?;

    let counts = hours::counts(&mut tx, due.hour).await?;
    let was_always_empty = counts.iter().chain(&due.counts).all(|count| *count == 0);
    if !was_always_empty && (due.is_invalid || counts != due.counts) {
        traffic::sums::store(&mut tx, due.hour).await?;
    }

    // Also record whether the hour has deliveries whose ordering keys have not been extracted yet. Check this only if
    // it had some before, or if the deliveries (the first count) or the extraction rules have changed.
    let has_other_deliveries = due.is_invalid || counts.first() != due.counts.first();
    let may_lack_keys =
        !was_always_empty && (has_other_deliveries || due.has_new_places || due.has_unread_keys);
    let has_unread_keys =
        may_lack_keys && ordering_keys::any_unread(&mut tx, due.hour.range()).await?;
    due.checked(&mut tx, &counts, has_unread_keys).await?;
    tx.commit().await
}

/// Pauses for as long as the work since `began` took, so that catching up leaves the database time for recording.
async fn throttle(began: Instant) {
    sleep(began.elapsed().min(POLL_INTERVAL)).await;
}
