//! Queries about handlers that are down. `crate::handler_state` decides the state. Each handler's latest outage is
//! stored in its row of `streaks`.

use chrono::{DateTime, Utc};
use hookgate_base::intervals::scaled_delta;
use sqlx::postgres::PgRow;
use sqlx::types::Json;
use sqlx::{FromRow, PgConnection, Row};

use crate::handler_state::Cause;
use crate::handler_state::outage::{DOWN_AFTER, Observation, Outage};
use crate::sql::claim::Owner;
use crate::sql::file::sql_file;
use crate::sql::sql;

/// How many jobs one statement makes due.
pub const MAX_RETRIED_JOBS: i64 = 2_000;

impl FromRow<'_, PgRow> for Observation {
    fn from_row(row: &PgRow) -> sqlx::Result<Self> {
        let Json(failing) = row.try_get("failing")?;
        let Json(first_attempts) = row.try_get("first_attempts")?;
        let failed_at: Option<DateTime<Utc>> = row.try_get("failed_at")?;
        let cause: Option<Json<Cause>> = row.try_get("down_cause")?;
        let outage = match row.try_get("down_at")? {
            Some(down_at) => Some(Outage {
                down_at,
                recovered_at: row.try_get("recovered_at")?,
                cause: cause.map(|json| json.0),
                is_incident: row.try_get("is_incident")?,
            }),
            None => None,
        };

        Ok(Self {
            handler: row.try_get("handler")?,
            now: row.try_get("now")?,
            succeeded_at: row.try_get("succeeded_at")?,
            first_failure: failed_at.zip(row.try_get("failed_delivery")?),
            failing,
            first_attempts,
            outage,
            is_caught_up: row.try_get("is_caught_up")?,
            has_backlog: row.try_get("has_backlog")?,
            incident_recovered_at: row.try_get("incident_recovered_at")?,
        })
    }
}

/// Reads the facts that decide the state of each handler. A handler that is left out is healthy.
pub async fn observe(conn: &mut PgConnection) -> sqlx::Result<Vec<Observation>> {
    sql!(include_str!("observe_handlers.sql")).all(conn).await
}

/// Stores a handler's outage, unless another gateway has changed it since it was `observed`.
pub async fn store(
    conn: &mut PgConnection,
    observed: &Observation,
    outage: &Outage,
    is_caught_up: bool,
) -> sqlx::Result<()> {
    let query = "\
         insert into hookgate.streaks as s (handler, down_at, recovered_at, caught_up_at, down_cause, is_incident,
                                            incident_recovered_at)
         values ($1, $2, $3, case when $4 then now() end, $5, $6, case when $6 then $3 end)
             on conflict (handler) do update
            set down_at = excluded.down_at, recovered_at = excluded.recovered_at, caught_up_at = excluded.caught_up_at,
                down_cause = excluded.down_cause, is_incident = excluded.is_incident,
                incident_recovered_at = greatest(excluded.incident_recovered_at, s.incident_recovered_at)
          where (s.down_at, s.recovered_at, s.caught_up_at is not null) is not distinct from ($7, $8, $9)";
    let before = observed.outage.as_ref();
    sql!(
        query,
        &observed.handler,
        outage.down_at,
        outage.recovered_at,
        is_caught_up,
        outage.cause.as_ref().map(Json),
        outage.is_incident,
        before.map(|it| it.down_at),
        before.and_then(|it| it.recovered_at),
        observed.is_caught_up
    )
    .run(conn)
    .await
}

/// Notes that the handler is degraded, so that its incident continues.
pub async fn store_degraded(conn: &mut PgConnection, handler: &str) -> sqlx::Result<()> {
    let query = "update hookgate.streaks set incident_recovered_at = now() where handler = $1";
    sql!(query, handler).run(conn).await
}

/// Makes up to `max_jobs` failed jobs due, and returns their number. Those of `owner` come first. Jobs that were tried
/// within [`DOWN_AFTER`] are left alone.
pub async fn retry_few(
    conn: &mut PgConnection,
    observed: &Observation,
    max_jobs: i64,
    owner: Option<Owner>,
) -> sqlx::Result<i64> {
    let retry = EarlyRetry {
        handler: &observed.handler,
        is_few: true,
        failed_from: observed.succeeded_at.unwrap_or(DateTime::UNIX_EPOCH),
        failed_until: Some(observed.now - scaled_delta(DOWN_AFTER)),
        resets_backoff: false,
        max_jobs: max_jobs.min(MAX_RETRIED_JOBS),
        owner,
    };
    retry.run(conn).await
}

/// Makes up to [`MAX_RETRIED_JOBS`] jobs due that failed during an outage, and returns their number. `resets_backoff`
/// lowers their failure counts, so set it only if the handler does not limit its attempts.
pub async fn retry_failed(
    conn: &mut PgConnection,
    handler: &str,
    outage: &Outage,
    resets_backoff: bool,
) -> sqlx::Result<i64> {
    let retry = EarlyRetry {
        handler,
        is_few: false,
        failed_from: outage.down_at,
        failed_until: outage.recovered_at,
        resets_backoff,
        max_jobs: MAX_RETRIED_JOBS,
        owner: None,
    };
    retry.run(conn).await
}

/// The parameters of `retry_early.sql`.
struct EarlyRetry<'a> {
    handler: &'a str,
    is_few: bool,
    failed_from: DateTime<Utc>,
    failed_until: Option<DateTime<Utc>>,
    resets_backoff: bool,
    max_jobs: i64,
    owner: Option<Owner>,
}

impl EarlyRetry<'_> {
    async fn run(self, conn: &mut PgConnection) -> sqlx::Result<i64> {
        let statement = sql_file!(
            "retry_early.sql",
            sections = [is_few = self.is_few],
            parameters = [
                handler = self.handler,
                failed_from = self.failed_from,
                failed_until = self.failed_until,
                resets_backoff = self.resets_backoff,
                max_jobs = self.max_jobs,
                subscription = self.owner.map(|(subscription, _)| subscription),
                tenant_key = self.owner.and_then(|(_, tenant)| tenant),
            ],
        );
        statement.value(conn).await
    }
}

#[cfg(test)]
mod tests {
    use sqlx::Executor as _;

    use super::*;
    use crate::sql::admin::cancel::{self, JobSelection};
    use hookgate_testkit::postgres::database;

    /// The handler `down` has no jobs, and `busy` has 3,000.
    const ROWS: &str = "
        insert into hookgate.sources (id, name, provider, release) overriding system value values (1, 's', 'stripe', 1);
        insert into hookgate.handlers (id, name, kind, sources, patterns, ordering, release) overriding system value
        values (1, 'down', 'forward', 's', '{*}', 'none', 1), (2, 'busy', 'forward', 's', '{*}', 'none', 1);
        insert into hookgate.subscriptions (id, source, handler, patterns, ordering) overriding system value
        select id, 1, id, '{*}', 'none' from hookgate.handlers;
        insert into hookgate.streaks (handler, down_at) values ('down', now());
        insert into hookgate.jobs (delivery, event, subscription, run, retention, class)
        select gen_random_uuid(), 0, 2, 0, 'standard', 0 from generate_series(1, 3000);
        analyze hookgate.jobs, hookgate.subscriptions";

    async fn subscription_scans(conn: &mut PgConnection) -> i64 {
        let query = "select seq_scan + idx_scan from pg_stat_xact_user_tables where relname = 'subscriptions'";
        sqlx::query_scalar(query).fetch_one(conn).await.unwrap()
    }

    #[tokio::test]
    async fn the_backlog_of_another_handler_costs_no_lookup_for_each_job() {
        let database = database().await;
        let pool = database.pool().await;
        pool.execute(ROWS).await.unwrap();
        let mut tx = pool.begin().await.unwrap();
        let before = subscription_scans(&mut tx).await;

        let observed = observe(&mut tx).await.unwrap();
        assert!(matches!(&observed[..], [down] if !down.has_backlog));
        let selection = JobSelection {
            subscriptions: Some(vec![1]),
            ..JobSelection::default()
        };
        assert_eq!(cancel::count(&mut tx, &selection).await.unwrap(), (0, 0));

        let scans = subscription_scans(&mut tx).await - before;
        assert!(scans < 100, "{scans} scans");
    }
}
