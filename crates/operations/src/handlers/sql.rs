//! Lists the registered handlers and workers for the admin API, and reads the backlog of a handler that is down.

use std::time::Duration;

use chrono::{DateTime, Utc};
use hookgate_store::sql::queue::{pause_ends, unserved};
use hookgate_store::sql::sql;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};

use super::api::{DeclaredHandler, Worker};

/// Lists all handlers, sorted by name.
pub(crate) async fn handlers(
    conn: &mut PgConnection,
    lease: Duration,
) -> sqlx::Result<Vec<DeclaredHandler>> {
    let paused_until = pause_ends::end_sql("h.paused_at");
    let is_unserved = unserved::is_unserved_sql();
    let query = format!(
        "with lost as materialized (
             select h.id from hookgate.handlers h where h.retired_at is null and {is_unserved}
         ), waiting as materialized (
             -- Counts jobs only for handlers without a live worker. If there is no such handler, `jobs` is not read.
             select u.handler, count(*) as jobs
               from hookgate.jobs j join hookgate.subscriptions u on u.id = j.subscription
              where exists (select from lost) and u.handler in (select id from lost)
              group by u.handler
         )
         select h.name, h.kind, h.sources as \"from\", h.patterns as events, h.ordering as \"order\",
                coalesce(h.routing -> 'when', '[]') as \"when\",
                coalesce(h.routing -> 'respond' = 'true', false) as respond, h.release,
                h.retired_at, array(select name from hookgate.handlers
                                     where id = any(h.replaced_by) and h.replaced_at is not null order by name) as replaced_by,
                coalesce(u.sources, '{{}}') as sources, coalesce(u.paused, '{{}}') as paused,
                h.paused_at, {paused_until} as paused_until, h.paused_by, h.paused_reason,
                case when h.id in (select id from lost)
                     then jsonb_build_object('since', h.unserved_since,
                                             'jobs', coalesce((select jobs from waiting where handler = h.id), 0))
                 end as handler_unserved,
                (select count(*) from hookgate.workers w
                  where h.name = any(w.handlers) and w.leased_until is null
                    and w.heartbeat_at >= clock_timestamp() - $1 * interval '1 millisecond') as live_workers
           from hookgate.handlers h
           left join lateral (
                select array_agg(s.name order by s.name) as sources,
                       array_agg(s.name order by s.name) filter (where u.paused) as paused
                  from hookgate.subscriptions u join hookgate.sources s on s.id = u.source
                 where u.handler = h.id and u.parent is null and u.active) u on true
          order by h.name"
    );
    sql!(AssertSqlSafe(query), lease.as_millis() as f64)
        .all(conn)
        .await
}

/// Lists up to 1,000 worker processes, oldest first. External (pull) workers are excluded.
pub(crate) async fn workers(conn: &mut PgConnection, lease: Duration) -> sqlx::Result<Vec<Worker>> {
    let query = "\
         select id, host, started_at, heartbeat_at,
                heartbeat_at >= clock_timestamp() - $1 * interval '1 millisecond' as alive,
                stopping, release, config_hash, handlers
           from hookgate.workers where leased_until is null order by started_at, id limit 1000";
    sql!(query, lease.as_millis() as f64).all(conn).await
}

/// The jobs of a handler that is down or catching up.
#[derive(Debug, FromRow)]
pub(super) struct OutageBacklog {
    pub(super) pending: i64,
    /// The largest backlog that was sampled around or after the recovery.
    pub(super) peak_pending: i64,
    pub(super) next_retry_at: Option<DateTime<Utc>>,
    /// When a failed job may first be retried early. `None` if the user has set the delays.
    pub(super) earliest_retry_at: Option<DateTime<Utc>>,
    pub(super) breaker_open_until: Option<DateTime<Utc>>,
}

pub(super) async fn outage_backlog(
    conn: &mut PgConnection,
    handler: &str,
    recovered_at: Option<DateTime<Utc>>,
) -> sqlx::Result<OutageBacklog> {
    let query = "\
         select j.*,
                (select coalesce(max(pending), 0) from hookgate.handler_history
                  where grain = 60 and handler = h.id
                    and at >= date_trunc('minute', $2::timestamptz - interval '15 seconds')) as peak_pending,
                (select max(open_until) from hookgate.breakers
                  where state = 'open' and split_part(name, '#', 2) = h.name) as breaker_open_until
           from hookgate.handlers h
          cross join lateral (
                select count(*) as pending,
                       min(due) filter (where failing_since is not null and state <> 'held') as next_retry_at,
                       min(earliest_retry) filter (where state = 'waiting') as earliest_retry_at
                  from hookgate.jobs
                 where subscription in (select id from hookgate.subscriptions where handler = h.id)) j
          where h.name = $1";
    sql!(query, handler, recovered_at).one(conn).await
}

/// Whether an operator has opened the handler's breaker, so that no job can run.
pub(super) async fn has_breaker_of_operator(
    conn: &mut PgConnection,
    handler: &str,
) -> sqlx::Result<bool> {
    let query = "\
         select exists (select from hookgate.breakers
                         where state = 'open' and failures = 0 and open_until > now() and split_part(name, '#', 2) = $1)";
    sql!(query, handler).value(conn).await
}
