//! Names the Postgres backend whose lock keeps webhooks from being stored.

use std::time::Duration;

use hookgate_store::database::{single, with_timeout};
use hookgate_store::sql::sql;
use serde_json::json;
use sqlx::{FromRow, PgConnection};

use super::Finding;
use crate::readiness::Vitals;

const TIMEOUT: Duration = Duration::from_secs(3);
/// Waiting for a younger transaction is normal.
const MIN_TRANSACTION_AGE: Duration = Duration::from_secs(1);

/// The tables that recording a webhook reads or writes.
const RECORDING_TABLES: [&str; 7] = [
    "deliveries",
    "receipts",
    "jobs",
    "lanes",
    "registry",
    "sources",
    "subscriptions",
];

#[derive(Debug, FromRow)]
struct LockHolder {
    /// 0 for a prepared transaction.
    pid: i32,
    user: Option<String>,
    application: Option<String>,
}

/// If a lock explains the failed readiness check that `finding` reports, rewrites the finding to name its holder.
pub async fn explain(vitals: &Vitals, finding: &mut Finding) {
    if !finding.may_be_lock {
        return;
    }

    // If the database does not respond, the finding is right as it is.
    let query = async { holder(&mut *single(&vitals.pool).await?, MIN_TRANSACTION_AGE).await };
    let Ok(Some(LockHolder {
        pid,
        user,
        application,
    })) = with_timeout(TIMEOUT, query).await
    else {
        return;
    };

    let effect = vitals.effect_on_senders();
    if pid == 0 {
        finding.summary =
            format!("Writes are waiting for a lock that a prepared transaction holds; {effect}");
        finding.advice = "Find it in `pg_prepared_xacts`, and commit it or roll it back".to_owned();
        return;
    }

    finding.summary = format!(
        "Writes are waiting for a lock that the Postgres backend with pid {pid} holds (user {}, application {}); {effect}",
        user.as_deref().unwrap_or("unknown"),
        application.as_deref().unwrap_or("unknown")
    );
    finding.advice =
        format!("End its transaction, or run `select pg_terminate_backend({pid})` in Postgres");
    finding.detail = json!({ "pid": pid, "user": user, "application": application });
}

/// Finds the backend at the head of the lock queue. A write waits only until its timeout, so this also starts from the
/// table locks that would block the next one.
///
/// Every role can read the returned columns. `xact_start` needs `pg_read_all_stats` for other users' sessions.
/// <https://www.postgresql.org/docs/current/monitoring-stats.html#MONITORING-STATS-VIEWS>
async fn holder(conn: &mut PgConnection, min_age: Duration) -> sqlx::Result<Option<LockHolder>> {
    let query = "\
         with recursive blockers(pid) as (
             select coalesce(l.pid, 0)
               from pg_locks l join pg_class c on c.oid = coalesce(pg_partition_root(l.relation), l.relation)
              where l.database = (select oid from pg_database where datname = current_database())
                and c.relnamespace = 'hookgate'::regnamespace and c.relname = any($1)
                and l.mode in ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')
                and l.locktype = 'relation'
              union
             select unnest(pg_blocking_pids(pid)) from pg_stat_activity
              where datname = current_database() and application_name like 'hookgate%' and wait_event_type = 'Lock'
              union
             select unnest(pg_blocking_pids(pid)) from blockers
         )
         select b.pid, a.usename::text as user, nullif(a.application_name, '') as application
           from blockers b left join pg_stat_activity a using (pid)
          where cardinality(pg_blocking_pids(b.pid)) = 0
            and (a.xact_start > clock_timestamp() - $2) is not true
          order by a.xact_start nulls first limit 1";
    sql!(query, RECORDING_TABLES.as_slice(), min_age)
        .optional(conn)
        .await
}

#[cfg(test)]
mod tests {
    use hookgate_testkit::postgres::database;
    use sqlx::Executor as _;

    use super::*;

    #[tokio::test]
    async fn only_a_lock_that_blocks_recording_is_blamed() {
        let database = database().await;
        let pool = database.pool().await;
        let mut conn = pool.acquire().await.unwrap();
        let mut maintenance = pool.begin().await.unwrap();

        let harmless = "set local application_name = 'nightly';
                        lock table hookgate.audit; lock table hookgate.deliveries in row exclusive mode";
        maintenance.execute(harmless).await.unwrap();
        let pid: i32 = sql!("select pg_backend_pid()")
            .value(&mut maintenance)
            .await
            .unwrap();
        assert!(holder(&mut conn, Duration::ZERO).await.unwrap().is_none());

        maintenance
            .execute("lock table hookgate.deliveries in share mode")
            .await
            .unwrap();
        let found = holder(&mut conn, Duration::ZERO).await.unwrap().unwrap();
        assert_eq!(
            (found.pid, found.application.as_deref()),
            (pid, Some("nightly"))
        );
    }
}
