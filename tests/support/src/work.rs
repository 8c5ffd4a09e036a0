//! Helpers that read jobs, attempts and handlers' side effects from the database.

use sqlx::{AssertSqlSafe, Executor, FromRow, PgPool, Postgres, Transaction};

use super::postgres::{TestDatabase, database};

/// Creates a database with the table `effect`, which [`super::controlled_handler::Call::write_effect`] writes to.
pub async fn database_with_effects() -> (TestDatabase, PgPool) {
    let database = database().await;
    let pool = database.pool().await;
    execute(
        &pool,
        "create table effect (object text not null, attempt int not null)",
    )
    .await;
    (database, pool)
}

/// Sets a short lock timeout for new sessions. A query that [`withhold_payloads`] blocks then fails instead of waiting.
pub async fn wait_for_no_lock(database: &TestDatabase, pool: &PgPool) {
    execute(
        pool,
        &format!(
            "alter database {} set lock_timeout = '50ms'",
            database.name()
        ),
    )
    .await;
}

/// Locks the partition that holds the first delivery. No payload in that partition can be read until the returned
/// transaction ends. Jobs can still be claimed.
pub async fn withhold_payloads(pool: &PgPool) -> Transaction<'static, Postgres> {
    let table =
        sqlx::query_scalar("select tableoid::regclass::text from hookgate.deliveries limit 1")
            .fetch_one(pool);
    let table: String = table.await.expect("a delivery");
    let mut withheld = pool.begin().await.expect("a transaction");
    withheld
        .execute(AssertSqlSafe(format!("lock table {table}")))
        .await
        .expect("the lock");
    withheld
}

/// Writes these rows again, as loading a dump does. That is how hookgate recognises a restore.
pub const SIMULATE_RESTORE: &str = "update hookgate.migrations set version = version";

pub async fn execute(pool: &PgPool, sql: &str) {
    pool.execute(AssertSqlSafe(sql.to_owned()))
        .await
        .unwrap_or_else(|error| panic!("{sql}: {error}"));
}

pub async fn number(pool: &PgPool, sql: &str) -> i64 {
    let value = sqlx::query_scalar(AssertSqlSafe(sql.to_owned()))
        .fetch_one(pool)
        .await;
    value.unwrap_or_else(|error| panic!("{sql}: {error}"))
}

/// Counts the committed rows that handlers wrote to the `effect` table for `object`.
pub async fn effects(pool: &PgPool, object: &str) -> i64 {
    number(
        pool,
        &format!("select count(*) from effect where object = '{object}'"),
    )
    .await
}

/// The number and outcome of each attempt in the database, in the order in which they began.
pub async fn attempts(pool: &PgPool) -> Vec<(i32, String)> {
    sqlx::query_as("select attempt, outcome from hookgate.attempts order by started_at, attempt")
        .fetch_all(pool)
        .await
        .expect("read attempts")
}

/// The error of the last attempt.
pub async fn last_error(pool: &PgPool) -> String {
    sqlx::query_scalar(
        "select coalesce(error, '') from hookgate.attempts order by ended_at desc limit 1",
    )
    .fetch_one(pool)
    .await
    .expect("read an attempt")
}

/// Attempts with these outcomes, numbered from 1, as [`attempts`] returns them.
pub fn numbered_attempts(outcomes: &[&str]) -> Vec<(i32, String)> {
    (1..)
        .zip(outcomes.iter().map(|outcome| (*outcome).to_owned()))
        .collect()
}

/// An unfinished job.
#[derive(Debug, Clone, PartialEq, FromRow)]
pub struct Job {
    pub state: String,
    pub attempt: i32,
    pub failures: i32,
    pub rescues: i32,
    pub run: i32,
    pub in_lane: bool,
    pub out_of_order: bool,
    pub snoozed_ms: i64,
    /// Seconds until the job is due.
    pub due_in: f64,
}

/// Unfinished jobs, in received order.
pub async fn jobs(pool: &PgPool) -> Vec<Job> {
    sqlx::query_as(
        "select state, attempt, failures, rescues, run, lane is not null as in_lane, out_of_order, snoozed_ms,
                extract(epoch from due - clock_timestamp())::float8 as due_in
           from hookgate.jobs order by seq, delivery, run",
    )
    .fetch_all(pool)
    .await
    .expect("read jobs")
}

/// The only unfinished job.
pub async fn job(pool: &PgPool) -> Job {
    let jobs = jobs(pool).await;
    assert_eq!(jobs.len(), 1, "{jobs:?}");
    jobs[0].clone()
}

/// The number of unfinished jobs.
pub async fn unfinished(pool: &PgPool) -> i64 {
    number(pool, "select count(*) from hookgate.jobs").await
}

/// The reasons of dead jobs, oldest first.
pub async fn dead_reasons(pool: &PgPool) -> Vec<String> {
    sqlx::query_scalar("select reason from hookgate.dead order by died_at")
        .fetch_all(pool)
        .await
        .expect("read dead")
}

/// Returns each lane's ordering key, state and number of pending jobs, sorted by key.
pub async fn lanes(pool: &PgPool) -> Vec<(String, String, i32)> {
    sqlx::query_as("select label, state, pending from hookgate.lanes order by label")
        .fetch_all(pool)
        .await
        .expect("read lanes")
}

/// Makes every waiting job due.
pub async fn make_jobs_due(pool: &PgPool) {
    // Lock lanes before jobs, as the gateway does, to avoid a deadlock with its claims. Both statements are sent in one
    // query, so they share a transaction.
    execute(
        pool,
        "update hookgate.lanes set due = now()
          where lane in (select lane from hookgate.lanes l
                          where state = 'ready' and exists (select from hookgate.jobs j where j.lane = l.lane and j.state = 'waiting')
                          order by lane for no key update);
         update hookgate.jobs set due = now() - interval '1 second',
                                  snoozed_until = case when snoozed_until is not null then now() end
          where state = 'waiting'",
    )
    .await;
}

/// Counts the gateways' database sessions that are idle in a transaction. The poller's is left out, because
/// every heartbeat opens one there for a moment.
pub async fn open_transactions(pool: &PgPool) -> i64 {
    let sql = "select count(*) from pg_stat_activity where datname = current_database()
                  and application_name like 'hookgate %' and application_name not like 'hookgate lookout%'
                  and state like 'idle in transaction%'";
    number(pool, sql).await
}

/// The number of registered workers.
pub async fn workers(pool: &PgPool) -> i64 {
    number(pool, "select count(*) from hookgate.workers").await
}
