//! Finds the jobs and proxied requests that wait for a person who has not been told yet.

use chrono::{DateTime, Utc};
use hookgate_store::sql::sql;
use sqlx::{FromRow, PgConnection};
use uuid::Uuid;

/// A hold without an alert.
#[derive(Debug, Clone, FromRow)]
pub(crate) struct Unalerted {
    pub(crate) id: i64,
    pub(crate) held_at: DateTime<Utc>,
    pub(crate) expires_at: Option<DateTime<Utc>>,
    /// Whether a call may have taken effect already.
    pub(crate) is_uncertain: bool,
    /// Whether the job repeats one that has finished.
    pub(crate) is_replay: bool,
    /// False for a job that has left the queue without a decision.
    pub(crate) is_waiting: bool,
    /// The handler's name, or the proxy's.
    pub(crate) about: String,
    /// Only a job has a source and a delivery.
    pub(crate) source: Option<String>,
    pub(crate) delivery: Option<Uuid>,
    pub(crate) route: Option<String>,
}

/// Makes this transaction the only one that sends alerts. Returns `false` if another one is.
pub(crate) async fn try_lock(conn: &mut PgConnection) -> sqlx::Result<bool> {
    sql!("select pg_try_advisory_xact_lock(hashtextextended('hookgate approval alerts', 0))")
        .value(conn)
        .await
}

/// The oldest holds without an alert. Jobs and proxied requests take their ids from one sequence.
pub(crate) async fn due(conn: &mut PgConnection, limit: i64) -> sqlx::Result<Vec<Unalerted>> {
    let query = "\
         (select o.id, o.held_at, o.expires_at, o.why is not null as is_uncertain, o.run > 0 as is_replay,
                 exists (select from hookgate.jobs j
                          where (j.delivery, j.event, j.subscription, j.run) = (o.delivery, o.event, o.subscription, o.run)
                            and j.state = 'held') as is_waiting,
                 h.name as about, s.name as source, o.delivery, null::text as route
            from hookgate.holds o
            join hookgate.subscriptions u on u.id = o.subscription
            join hookgate.handlers h on h.id = u.handler
            join hookgate.sources s on s.id = u.source
           where o.alerted_at is null and o.decision is null
           order by o.id limit $1)
         union all
         (select o.id, o.held_at, o.expires_at, o.why is not null, false, true, o.proxy, null, null, o.route
            from hookgate.proxy_holds o
            join hookgate.proxy_keys k on k.id = o.key and k.owner = o.attempt and k.status is null
           where o.alerted_at is null and o.decision is null and (o.retry_expected_until > now()) is not true
           order by o.id limit $1)
         order by id";
    sql!(query, limit).all(conn).await
}

/// Notes that these holds need no further alert. Passes over one that is being decided, so that this waits for nobody.
pub(crate) async fn mark_alerted(conn: &mut PgConnection, ids: &[i64]) -> sqlx::Result<()> {
    let query = "\
         with jobs as (
             update hookgate.holds set alerted_at = clock_timestamp()
              where id in (select id from hookgate.holds where id = any($1) for no key update skip locked)
         )
         update hookgate.proxy_holds set alerted_at = clock_timestamp()
          where id in (select id from hookgate.proxy_holds where id = any($1) for no key update skip locked)";
    sql!(query, ids).run(conn).await
}
