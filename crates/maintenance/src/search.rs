//! Keeps searches and traffic charts fast: maintains the indexes of the daily partitions, and computes hourly totals.
//!
//! Promise: neither blocks recording, and any number of gateways may do both at once. Without an index or a total, a
//! query returns the same result more slowly.

use std::time::{Duration, Instant};

use chrono::TimeDelta;
use hookgate_base::sqlstate::ErrorClass;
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

/// Cleans the pending lists, and builds the missing indexes, the newest day first. After an error, goes on with the other
/// indexes and then returns that error.
async fn index_days(pool: &PgPool) -> sqlx::Result<()> {
    let mut outcome = with_timeout(4 * TIME_LIMIT, clean_pending_lists(pool)).await;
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

/// Cleans the pending lists of yesterday and today. Older days get few writes, and are left to autovacuum.
async fn clean_pending_lists(pool: &PgPool) -> sqlx::Result<()> {
    let mut conn = single(pool).await?;
    let today = partitions::now(&mut conn).await?.date_naive();
    let mut recent = days::partitions(&mut conn).await?;
    recent
        .retain(|partition| partition.needs_cleaning() && (today - partition.day).num_days() <= 1);
    drop(conn);

    for partition in &recent {
        let mut tx = begin(pool).await?;
        session::set_statement_timeout(&mut tx, TIME_LIMIT).await?;
        let cleaned = partition.clean_pending_list(&mut tx).await;
        match cleaned.as_ref().err().and_then(ErrorClass::from_error) {
            // Another gateway or autovacuum is cleaning it, or the next round has to go on.
            Some(ErrorClass::Locked | ErrorClass::Canceled) => {}
            _ => cleaned?,
        }
        // Cleaning is not transactional, so this undoes nothing.
        tx.rollback().await?;
    }
    Ok(())
}

/// An open day may lack only its index of terms, which it does if an earlier release has created it.
async fn missing_indexes(pool: &PgPool) -> sqlx::Result<Vec<(Partition, Index)>> {
    let mut conn = single(pool).await?;
    let now = partitions::now(&mut conn).await?;
    let open = now
        .checked_sub_signed(TimeDelta::from_std(CLOSED_AFTER).unwrap_or_default())
        .unwrap_or(now)
        .date_naive();
    let newest_first = days::partitions(&mut conn).await?.into_iter().rev();
    let all = newest_first.flat_map(|partition| Index::ALL.map(|index| (partition.clone(), index)));
    Ok(all
        .filter(|(partition, index)| partition.day < open || *index == Index::Terms)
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

#[cfg(test)]
mod tests {
    use hookgate_store::sql::search::lookup::{self, Prefilter, SearchHint};
    use hookgate_store::sql::search::scan::{Order, Range};
    use hookgate_store::sql::sql;
    use hookgate_testkit::postgres::database;
    use sqlx::{AssertSqlSafe, Executor as _};
    use uuid::Uuid;

    use super::*;

    /// Stores 30,000 deliveries of today, and returns their partition. Delivery `n` has the event id `evt_n` and the key
    /// `key_{n/2}`. Delivery 15,000 also has a second event, and 15,002 has a handler's key.
    async fn fill_today(pool: &PgPool) -> String {
        let query = r#"
            with new as (
                insert into hookgate.deliveries (retention, id, source, received_at, method, target, headers, body, secret,
                                                 provider_id, ordering_key, batch, handler_keys)
                select 'standard', rpad(lpad(to_hex(midnight + n), 12, '0'), 32, '0')::uuid, 1, now(), 'POST', '/', '', '', 0,
                       'evt_' || n, 'key_' || n / 2,
                       case n when 15000 then '[{"id": "evt_15000"}, {"id": "second"}]'::jsonb end,
                       case n when 15002 then '{"place": ["own"]}'::jsonb end
                  from generate_series(1, 30000) n,
                       (select extract(epoch from date_trunc('day', now(), 'UTC'))::bigint * 1000 as midnight) today
                returning tableoid
            )
            select min(tableoid)::regclass::text from new"#;
        let table: String = sqlx::query_scalar(query).fetch_one(pool).await.unwrap();
        // Autovacuum does this within a minute of a day's first 50 deliveries.
        pool.execute(AssertSqlSafe(format!("analyze {table}")))
            .await
            .unwrap();
        table
    }

    /// Checks that searches find their deliveries, and read little more than the 5,000 nearest, which are counted and then
    /// scanned.
    async fn assert_searches_use_the_index(pool: &PgPool) {
        let rows_read =
            "select sum(seq_tup_read + idx_tup_fetch)::bigint from pg_stat_xact_user_tables";
        let all = Range::below(Uuid::nil(), Uuid::max());
        let mut tx = pool.begin().await.unwrap();
        ordering_keys::without_jit(&mut tx).await.unwrap();

        for (term, matches) in [
            ("evt_14000", 1),
            ("key_7000", 2),
            ("second", 1),
            ("own", 1),
            ("unknown", 0),
        ] {
            for order in [Order::NewestFirst, Order::OldestFirst] {
                let prefilter = Prefilter {
                    hint: SearchHint::new(None, Some(term), None),
                    sources: None,
                };
                let before: i64 = sql!(rows_read).value(&mut tx).await.unwrap();
                let window = lookup::window(&mut tx, &prefilter, (all, order), 100)
                    .await
                    .unwrap();
                let after: i64 = sql!(rows_read).value(&mut tx).await.unwrap();

                assert_eq!(
                    (window.listed().len(), window.end),
                    (matches, None),
                    "{term}"
                );
                assert!(after - before < 12_000, "{term}: {} rows", after - before);
            }
        }
        tx.rollback().await.unwrap();
    }

    #[tokio::test]
    async fn todays_deliveries_are_indexed_as_they_are_stored() {
        let database = database().await;
        let pool = database.pool().await;
        let table = fill_today(&pool).await;
        assert_searches_use_the_index(&pool).await;

        index_days(&pool).await.unwrap();
        let clean = AssertSqlSafe(format!("select gin_clean_pending_list('{table}_terms')"));
        let pending_pages: i64 = sqlx::query_scalar(clean).fetch_one(&pool).await.unwrap();
        assert_eq!(pending_pages, 0);
        assert_searches_use_the_index(&pool).await;
    }

    #[tokio::test]
    async fn an_open_day_of_an_earlier_release_gets_only_its_index_of_terms() {
        let database = database().await;
        let pool = database.pool().await;
        let table = fill_today(&pool).await;
        pool.execute(AssertSqlSafe(format!("drop index {table}_terms")))
            .await
            .unwrap();

        let missing = missing_indexes(&pool).await.unwrap();
        assert!(matches!(missing[..], [(_, Index::Terms)]), "{missing:?}");
        index_days(&pool).await.unwrap();
        assert_searches_use_the_index(&pool).await;
    }
}
