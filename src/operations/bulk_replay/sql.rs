//! Queries for the table `bulk_replays`, which stores each replay of many deliveries and its progress.

use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use crate::store::search::Stamp;

/// A bulk replay as the API shows it.
#[derive(Debug, Clone, PartialEq, Serialize, FromRow, JsonSchema)]
pub(crate) struct BulkReplay {
    pub(crate) id: i64,
    pub(crate) state: String,
    pub(crate) asked_at: Stamp,
    pub(crate) asked_by: String,
    pub(crate) reason: Option<String>,
    #[serde(flatten)]
    pub(crate) request: Value,
    /// The rate limit, in deliveries per second.
    pub(crate) rate: i32,
    /// The number of matching deliveries when the replay started.
    pub(crate) expected: i64,
    /// The number of deliveries that were replayed so far.
    pub(crate) replayed: i64,
    /// The number of jobs created so far. `redriven` counts requeued dead jobs, and `hastened` counts waiting jobs
    /// whose retry delay was cut short.
    pub(crate) queued: i64,
    pub(crate) redriven: i64,
    pub(crate) hastened: i64,
    pub(crate) ended_at: Option<Stamp>,
}

const COLUMNS: &str =
    "id, state, asked_at, asked_by, reason, request, rate, expected, replayed, queued, redriven, hastened,
    ended_at";

/// A bulk replay to start.
#[derive(Debug)]
pub(crate) struct NewBulkReplay<'a> {
    pub(crate) asked_by: &'a str,
    pub(crate) reason: Option<&'a str>,
    pub(crate) request: &'a Value,
    pub(crate) key: Option<&'a str>,
    pub(crate) rate: i32,
    pub(crate) expected: i64,
    pub(crate) after: Uuid,
    pub(crate) last: Uuid,
}

/// Stores a bulk replay. Returns `None` if its idempotency key was already used, or an identical replay is running or
/// paused.
pub(crate) async fn insert(conn: &mut PgConnection, new: &NewBulkReplay<'_>) -> sqlx::Result<Option<BulkReplay>> {
    let sql = format!(
        "insert into hookgate.bulk_replays (asked_by, reason, request, key, rate, expected, cursor, last)
         values ($1, $2, $3, $4, $5, $6, $7, $8) on conflict do nothing returning {COLUMNS}"
    );
    sqlx::query_as(AssertSqlSafe(sql))
        .bind(new.asked_by)
        .bind(new.reason)
        .bind(new.request)
        .bind(new.key)
        .bind(new.rate)
        .bind(new.expected)
        .bind(new.after)
        .bind(new.last)
        .fetch_optional(conn)
        .await
}

/// Returns the bulk replay with this idempotency key. If there is none, returns a running or paused replay with an
/// identical request.
pub(crate) async fn same(
    conn: &mut PgConnection,
    key: Option<&str>,
    request: &Value,
) -> sqlx::Result<Option<BulkReplay>> {
    let sql = format!(
        "select {COLUMNS} from hookgate.bulk_replays
          where key = $1 or (md5(request::text) = md5($2::jsonb::text) and state in ('running', 'paused'))
          order by key is not distinct from $1 desc limit 1"
    );
    sqlx::query_as(AssertSqlSafe(sql)).bind(key).bind(request).fetch_optional(conn).await
}

/// Reads the bulk replay with this id.
pub(crate) async fn one(conn: &mut PgConnection, id: i64) -> sqlx::Result<Option<BulkReplay>> {
    let sql = format!("select {COLUMNS} from hookgate.bulk_replays where id = $1");
    sqlx::query_as(AssertSqlSafe(sql)).bind(id).fetch_optional(conn).await
}

/// Returns up to `limit` bulk replays with ids less than `below`, newest first.
pub(crate) async fn list(conn: &mut PgConnection, below: i64, limit: i64) -> sqlx::Result<Vec<BulkReplay>> {
    let sql = format!("select {COLUMNS} from hookgate.bulk_replays where id < $1 order by id desc limit $2");
    sqlx::query_as(AssertSqlSafe(sql)).bind(below).bind(limit).fetch_all(conn).await
}

/// Sets a bulk replay's state to `to`, if its current state is in `from`. Returns the previous state, or `None` if
/// nothing was changed.
pub(crate) async fn change(conn: &mut PgConnection, id: i64, from: &[&str], to: &str) -> sqlx::Result<Option<String>> {
    // Lock the row first, so that the returned state is the one that this update replaced.
    sqlx::query_scalar(
        "with old as (select id, state from hookgate.bulk_replays where id = $1 and state = any($2) for update)
         update hookgate.bulk_replays r
            set state = $3, ended_at = case when $3 = 'cancelled' then clock_timestamp() end
           from old where r.id = old.id
         returning old.state",
    )
    .bind(id)
    .bind(from)
    .bind(to)
    .fetch_optional(conn)
    .await
}

/// A running bulk replay.
#[derive(Debug, Clone, FromRow)]
pub(crate) struct Due {
    pub(crate) id: i64,
    pub(crate) asked_by: String,
    pub(crate) request: Value,
    pub(crate) cursor: Uuid,
    pub(crate) last: Uuid,
    /// The number of deliveries that the replay's rate limit allows right now.
    pub(crate) allowed: i64,
}

/// Returns the running bulk replays. After a pause or a crash, `allowed` is capped at one second's worth of deliveries.
pub(crate) async fn running(conn: &mut PgConnection) -> sqlx::Result<Vec<Due>> {
    sqlx::query_as(
        "select id, asked_by, request, cursor, last,
                floor(least(extract(epoch from clock_timestamp() - paced_at), 1) * rate)::bigint as allowed
           from hookgate.bulk_replays where state = 'running' order by id",
    )
    .fetch_all(conn)
    .await
}

/// Advances a bulk replay's cursor from `from` to `to`. In the same transaction, the caller replays the `count`
/// deliveries whose ids lie between `from` and `to`. Returns `false` if the replay is no longer running, or another
/// gateway moved the cursor.
pub(crate) async fn advance(
    conn: &mut PgConnection,
    id: i64,
    from: Uuid,
    to: Uuid,
    count: usize,
) -> sqlx::Result<bool> {
    let done = sqlx::query(
        "update hookgate.bulk_replays
            set cursor = $3, replayed = replayed + $4,
                paced_at = greatest(paced_at, clock_timestamp() - interval '1 second') + interval '1 second' * $4 / rate
          where id = $1 and cursor = $2 and state = 'running'",
    )
    .bind(id)
    .bind(from)
    .bind(to)
    .bind(count as i64)
    .execute(conn)
    .await?;
    Ok(done.rows_affected() == 1)
}

/// Moves the cursor past deliveries that need no replay. If `to` is `None`, marks the replay as done.
pub(crate) async fn pass(conn: &mut PgConnection, id: i64, from: Uuid, to: Option<Uuid>) -> sqlx::Result<()> {
    sqlx::query(
        "update hookgate.bulk_replays
            set cursor = coalesce($3, last), state = case when $3 is null then 'done' else state end,
                ended_at = case when $3 is null then clock_timestamp() end
          where id = $1 and cursor = $2 and state = 'running'",
    )
    .bind(id)
    .bind(from)
    .bind(to)
    .execute(conn)
    .await?;
    Ok(())
}

/// Increases a bulk replay's `queued`, `redriven` and `hastened` counters by the three numbers in `jobs`.
pub(crate) async fn tally(conn: &mut PgConnection, id: i64, jobs: [usize; 3]) -> sqlx::Result<()> {
    let [queued, redriven, hastened] = jobs.map(|jobs| jobs as i64);
    sqlx::query(
        "update hookgate.bulk_replays
            set queued = queued + $2, redriven = redriven + $3, hastened = hastened + $4
          where id = $1",
    )
    .bind(id)
    .bind(queued)
    .bind(redriven)
    .bind(hastened)
    .execute(conn)
    .await?;
    Ok(())
}
