//! Reads the jobs that external (pull) workers have claimed. Claiming, finishing and recovering these jobs uses the
//! same statements as for any other job.

use chrono::{DateTime, Utc};
use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use super::jobs::Job;
use super::lanes::{SEQUENCE, Sequence};
use crate::sql::{JobKey, sql};

/// A running job and its claim.
#[derive(Debug, Clone, FromRow)]
pub struct Leased {
    #[sqlx(flatten)]
    pub job: Job,
    /// The claim number. Together with the worker's id, it forms the claim token.
    pub claim: i64,
    pub started_at: DateTime<Utc>,
    pub sequence: Sequence,
}

/// The end of a query for the running jobs that worker $1 has claimed. The caller must define a CTE named `held` that
/// lists the keys of the candidate jobs.
///
/// `offset 0` keeps the lookup by primary key. Without it, a plan made while `jobs` was empty scans the whole backlog.
const LEASED: &str = "
           j.delivery, j.event, j.subscription, j.run, j.retention, j.lane, j.seq, j.elements, j.due, j.attempt, j.failures,
           j.rescues, j.snoozed_ms, (extract(epoch from clock_timestamp() - j.failing_since) * 1000)::bigint as failing_ms,
           j.out_of_order, j.ambiguous, j.object, j.version, j.tenant_key, true as is_due,
           coalesce(l.claim, j.claim) as claim, coalesce(j.started_at, now()) as started_at
      from held h
     cross join lateral (select * from hookgate.jobs j
                          where (j.delivery, j.event, j.subscription, j.run) = (h.delivery, h.event, h.subscription, h.run)
                            and j.state = 'running'
                         offset 0) j
      left join hookgate.lanes l on l.lane = j.lane
     where coalesce(l.worker, j.worker) = $1
     order by j.delivery, j.event, j.subscription, j.run";

/// Returns the running jobs that this worker has claimed, oldest delivery first.
pub async fn all(conn: &mut PgConnection, worker: Uuid) -> sqlx::Result<Vec<Leased>> {
    let query = format!(
        "with held as materialized (
             select delivery, event, subscription, run from hookgate.jobs where worker = $1
              union all
             select j.delivery, j.event, j.subscription, j.run
               from hookgate.lanes l
              cross join lateral (select * from hookgate.jobs j
                                   where j.lane = l.lane and j.state = 'running' order by j.seq, j.run limit 1) j
              where l.worker = $1
         ) select {SEQUENCE}, {LEASED}"
    );
    sql!(AssertSqlSafe(query), worker).all(conn).await
}

/// Returns the job with this key, if the job is running and `worker` holds its claim.
pub async fn one(
    conn: &mut PgConnection,
    worker: Uuid,
    key: JobKey,
) -> sqlx::Result<Option<Leased>> {
    let query = format!(
        "with held as materialized (select $2::uuid as delivery, $3::int as event, $4::int as subscription, $5::int as run) select {SEQUENCE}, {LEASED}"
    );
    sql!(AssertSqlSafe(query), worker, key).optional(conn).await
}

/// The outcome of an attempt that this worker made.
pub async fn outcome(
    conn: &mut PgConnection,
    worker: Uuid,
    key: JobKey,
    attempt: i32,
) -> sqlx::Result<Option<String>> {
    let query = "\
         select outcome from hookgate.attempts
          where (delivery, event, subscription, run, attempt) = ($2, $3, $4, $5, $6) and worker = $1";
    sql!(query, worker, key, attempt).optional_value(conn).await
}

#[cfg(test)]
mod tests {
    use hookgate_testkit::postgres::database;
    use sqlx::Executor as _;

    use super::*;
    use crate::sql::system::session::GENERIC_PLANS_BY_INDEX;

    /// Leaves the statistics of a queue that keeps up: the table has pages, but no rows.
    const EMPTY_QUEUE: &str = "
        alter table hookgate.jobs set (autovacuum_enabled = false);
        insert into hookgate.jobs (delivery, event, subscription, run, retention, class)
        select gen_random_uuid(), 0, 1, 0, 'standard', 0 from generate_series(1, 1000);
        delete from hookgate.jobs;
        analyze hookgate.jobs";

    /// Adds 3,000 jobs, of which the worker with the nil UUID has claimed one.
    const BACKLOG: &str = "
        insert into hookgate.jobs (delivery, event, subscription, run, retention, class)
        select gen_random_uuid(), 0, 1, 0, 'standard', 0 from generate_series(1, 2999);
        insert into hookgate.jobs (delivery, event, subscription, run, retention, class, state, worker, claim)
        values (gen_random_uuid(), 0, 1, 0, 'standard', 0, 'running', '00000000-0000-0000-0000-000000000000', 1)";

    async fn rows_read(conn: &mut PgConnection) -> i64 {
        let query =
            "select sum(seq_tup_read + idx_tup_fetch)::bigint from pg_stat_xact_user_tables";
        sqlx::query_scalar(query).fetch_one(conn).await.unwrap()
    }

    #[tokio::test]
    async fn claimed_jobs_are_found_without_reading_a_new_backlog() {
        let database = database().await;
        let pool = database.pool().await;
        pool.execute(EMPTY_QUEUE).await.unwrap();
        pool.execute(BACKLOG).await.unwrap();

        let mut tx = pool.begin().await.unwrap();
        for (name, value) in GENERIC_PLANS_BY_INDEX {
            let set = sql!("select set_config($1, $2, true)", name, value);
            set.run(&mut tx).await.unwrap();
        }
        let before = rows_read(&mut tx).await;

        let claimed = all(&mut tx, Uuid::nil()).await.unwrap();
        assert_eq!(claimed.len(), 1);
        let found = one(&mut tx, Uuid::nil(), claimed[0].job.key())
            .await
            .unwrap();
        assert!(found.is_some());

        let read = rows_read(&mut tx).await - before;
        assert!(read < 100, "{read} rows");
    }
}
