//! Finds handlers that no live worker runs, so that operators can be warned that those handlers' jobs are stuck.

use std::time::Duration;

use chrono::{DateTime, Utc};
use hookgate_base::intervals::scaled;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};

use crate::sql::sql;

/// How long a handler may have no worker before this is reported. Short gaps are normal during a rolling deploy or
/// after a crash.
pub const GRACE_PERIOD: Duration = Duration::from_secs(60);

/// SQL condition: the handler `h` has a live worker, or needs none. `$1` is the lease in milliseconds. This form is planned
/// as a hash table, however many handlers a worker has.
/// The SQL function `hookgate.work_flags` repeats this condition for the flag `Unserved`.
const IS_SERVED: &str = "\
     h.retired_at is not null
     or h.name in (select unnest(w.handlers) from hookgate.workers w
                    where coalesce(w.leased_until, w.heartbeat_at + $1 * interval '1 millisecond') >= clock_timestamp())";

/// SQL expression: the time [`GRACE_PERIOD`] ago.
pub fn cutoff_sql() -> String {
    let seconds = scaled(GRACE_PERIOD).as_secs();
    format!("now() - interval '{seconds} seconds'")
}

/// SQL condition: the handler `h` has had no worker for longer than [`GRACE_PERIOD`]. It reads the heartbeats too, because
/// [`record`] clears `unserved_since` only some time after a worker has returned.
pub fn is_unserved_sql() -> String {
    let cutoff = cutoff_sql();
    format!(
        "h.unserved_since < {cutoff}
         and h.name not in (select unnest(w.handlers) from hookgate.workers w where w.heartbeat_at > {cutoff})"
    )
}

/// Records when each handler was first found without a live worker. Writes only the rows that change.
pub async fn record(conn: &mut PgConnection, lease: Duration) -> sqlx::Result<()> {
    let query = format!(
        "update hookgate.handlers h
            set unserved_since = case when w.served then null else clock_timestamp() end, unserved_told = false
           from (select h.id, {IS_SERVED} as served from hookgate.handlers h) w
          where h.id = w.id and (h.unserved_since is null) <> w.served"
    );
    sql!(AssertSqlSafe(query), lease.as_millis() as f64)
        .run(conn)
        .await
}

/// A handler with jobs that has had no worker for longer than [`GRACE_PERIOD`].
#[derive(Debug, Clone, PartialEq, FromRow)]
pub struct Unserved {
    pub handler: String,
    pub since: DateTime<Utc>,
    pub jobs: i64,
}

/// A subquery for the routes `u` that have a row of `table`, `jobs` or `lanes`, for which `condition` holds. That must
/// imply the condition of the table's index by subscription. Each step descends that index once
/// (<https://wiki.postgresql.org/wiki/Loose_indexscan>), so subscriptions without work cost nothing.
fn routes_with(table: &str, condition: &str) -> String {
    format!(
        "(with recursive busy(id) as (
              select 0
               union all
              select (select subscription from hookgate.{table} where subscription > b.id and {condition}
                       order by subscription limit 1)
                from busy b where b.id is not null)
          select u.* from busy b
           cross join lateral (select handler, paused from hookgate.routes where id = b.id offset 0) u)"
    )
}

/// Returns the handlers that have jobs but no worker, and that have not been reported yet. Also marks them as reported,
/// so that only one gateway reports each handler. Jobs are looked for only if there is such a handler, and counted only
/// for the returned handlers.
pub async fn take_unreported(conn: &mut PgConnection) -> sqlx::Result<Vec<Unserved>> {
    let is_unserved = is_unserved_sql();
    let query = format!(
        "with busy as materialized (
             select handler from {} u
              union
             select (select handler from hookgate.subscriptions where id = l.subscription)
               from (select distinct subscription from hookgate.lanes where state <> 'claimed' and pending > 0) l
         )
         update hookgate.handlers h set unserved_told = true
          where not h.unserved_told and {is_unserved}
            and (select true from busy where handler = h.id)
         returning h.name as handler, h.unserved_since as since,
                   (select count(*) from hookgate.jobs j
                     where (select handler from hookgate.subscriptions where id = j.subscription) = h.id) as jobs",
        routes_with("jobs", "lane is null and state <> 'running'")
    );
    sql!(AssertSqlSafe(query)).all(conn).await
}

/// All handlers without a worker for longer than [`GRACE_PERIOD`], with or without jobs.
pub async fn names(conn: &mut PgConnection) -> sqlx::Result<Vec<String>> {
    let is_unserved = is_unserved_sql();
    let query = format!("select h.name from hookgate.handlers h where {is_unserved}");
    sql!(AssertSqlSafe(query)).values(conn).await
}

/// Returns which of these handlers have unclaimed jobs that have been due for longer than `by`.
pub async fn overdue(
    conn: &mut PgConnection,
    handlers: &[&str],
    by: Duration,
) -> sqlx::Result<Vec<String>> {
    let is_overdue = "due < now() - $2 * interval '1 millisecond' and hookgate.is_paused(tenant_key) is not true";
    let alone = format!(
        "lane is null and state in ('ready', 'waiting') and {is_overdue}
         and (snoozed_until is null or snoozed_until < now() - $2 * interval '1 millisecond')"
    );
    let query = format!(
        "select h.name from hookgate.handlers h
          where h.id = any(array(select handler from {} u where not paused union select handler from {} u where not paused))
            and h.name = any($1)",
        routes_with("jobs", &alone),
        routes_with("lanes", &format!("state = 'ready' and {is_overdue}"))
    );
    sql!(AssertSqlSafe(query), handlers, by.as_millis() as f64)
        .values(conn)
        .await
}

/// Returns retired handlers that still have queued jobs, which no worker will run. This happens if a retry or a replay
/// queues a job while the handler is being retired.
pub async fn retired_with_jobs(conn: &mut PgConnection) -> sqlx::Result<Vec<String>> {
    let query = format!(
        "with busy as materialized (select handler from {} u union select handler from {} u)
         select h.name from hookgate.handlers h
          where h.retired_at is not null and (select true from busy where handler = h.id)
          order by h.name",
        routes_with("jobs", "lane is null and state <> 'running'"),
        routes_with("lanes", "state = 'ready'")
    );
    sql!(AssertSqlSafe(query)).values(conn).await
}
