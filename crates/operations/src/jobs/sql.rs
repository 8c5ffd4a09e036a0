//! Lists the unfinished and the dead jobs of all handlers, and marks dead jobs as dismissed.

use chrono::{DateTime, Utc};
use hookgate_base::sealing::DataKeys;
use hookgate_store::sql::admin::cancel::Picked;
use hookgate_store::sql::queue::streaks::EVENT_TYPE;
use hookgate_store::sql::requests::tenants;
use hookgate_store::sql::retention::restored::all_dead;
use hookgate_store::sql::retention::scope::{selects_by_name, serves};
use hookgate_store::sql::{JobKey, sql};
use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use super::api::{DeadJob, NamedJob, QueuedJob};

#[derive(Debug, FromRow)]
pub(super) struct FailedJob {
    pub(super) delivery: Uuid,
    pub(super) event: i32,
    pub(super) subscription: i32,
    pub(super) event_type: String,
}

/// The handler's jobs that wait for a retry because the application no longer handles their type.
pub(super) async fn no_longer_handled(
    conn: &mut PgConnection,
    handler: &str,
) -> sqlx::Result<Vec<FailedJob>> {
    let query = format!(
        "select e.delivery, e.event, e.subscription, coalesce({EVENT_TYPE}, '') as event_type
           from hookgate.jobs e
          where e.failing_since is not null and e.state = 'waiting' and (e.cause ->> 'is_no_longer_handled')::bool
            and (select handler from hookgate.subscriptions where id = e.subscription)
                = (select id from hookgate.handlers where name = $1)"
    );
    sql!(AssertSqlSafe(query), handler).all(conn).await
}

/// Selects jobs. `None` matches any value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Filter {
    pub(crate) state: Option<&'static str>,
    pub(crate) subscriptions: Option<Vec<i32>>,
    /// Selects only jobs in the lanes of this ordering key, in its stored form.
    pub(crate) lane: Option<String>,
    /// Whether the job is due.
    pub(crate) due: Option<bool>,
    /// A scan skips the jobs of other tenants without counting them, so that its cursor tells nothing of them.
    pub(crate) tenant: Option<String>,
    /// A scan reads only the jobs of these deliveries.
    pub(crate) deliveries: Option<Vec<Uuid>>,
}

impl Filter {
    pub(crate) fn is_open(&self) -> bool {
        *self == Self::default()
    }
}

/// Scans jobs in descending primary key order, starting at the first key less than `below`. Returns the matches, newest
/// delivery first. The scan stops after `examined` rows, so even a filter with few matches can't cause a full table
/// scan.
pub(crate) async fn list(
    conn: &mut PgConnection,
    below: JobKey,
    examined: i64,
    filter: &Filter,
    limit: i64,
) -> sqlx::Result<Vec<QueuedJob>> {
    let query = format!(
        "select j.delivery, j.event, j.subscription, j.run, s.name as source, h.name as handler, j.state,
                u.paused or hookgate.is_paused(j.tenant_key) is true as paused,
                j.attempt, j.failures, j.rescues, j.due, j.snoozed_until, j.started_at,
                -- Unlike a join, these subqueries run only for the jobs that are returned.
                case j.state when 'running' then coalesce(j.worker, (select worker from hookgate.lanes where lane = j.lane))
                 end as worker,
                (select label from hookgate.lanes where lane = j.lane) as lane, j.seq, j.out_of_order
           from (select * from hookgate.jobs
                  where (delivery, event, subscription, run) < ($1, $2, $3, $4) and {}
                    and ($12::uuid[] is null or delivery = any($12))
                  order by delivery desc, event desc, subscription desc, run desc
                  limit $5) j
           join hookgate.routes u on u.id = j.subscription
           join hookgate.handlers h on h.id = u.handler
           join hookgate.sources s on s.id = u.source
          where ($6::text is null or j.state = $6)
            and ($7::int[] is null or u.id = any($7) or u.parent = any($7))
            and ($8::text is null or (select label from hookgate.lanes where lane = j.lane) = $8)
            and ($9::bool is null or (j.due <= clock_timestamp()
                                      and (j.snoozed_until is null or j.snoozed_until <= clock_timestamp())) = $9)
          order by j.delivery desc, j.event desc, j.subscription desc, j.run desc
          limit $10",
        serves(("subscription", "tenant_key"), "$11::text")
    );
    sql!(
        AssertSqlSafe(query),
        below,
        examined,
        filter.state,
        &filter.subscriptions,
        &filter.lane,
        filter.due,
        limit
    )
    .bind(&filter.tenant)
    .bind(&filter.deliveries)
    .all(conn)
    .await
}

/// Returns the key at which a scan of `rows` jobs stops, or `None` if fewer jobs remain. The scan goes in descending
/// key order, starting at the first key less than `below`.
pub(crate) async fn nth_newest(
    conn: &mut PgConnection,
    below: JobKey,
    rows: i64,
    filter: &Filter,
) -> sqlx::Result<Option<JobKey>> {
    let query = format!(
        "select delivery, event, subscription, run from hookgate.jobs
          where (delivery, event, subscription, run) < ($1, $2, $3, $4) and {}
            and ($7::uuid[] is null or delivery = any($7))
          order by delivery desc, event desc, subscription desc, run desc
          limit 1 offset $5 - 1",
        serves(("subscription", "tenant_key"), "$6::text")
    );
    sql!(
        AssertSqlSafe(query),
        below,
        rows,
        &filter.tenant,
        &filter.deliveries
    )
    .optional(conn)
    .await
}

/// Lists dead jobs with keys less than `below`, newest delivery first. The query scans the primary key backwards.
pub(crate) async fn dead(
    conn: &mut PgConnection,
    keys: &DataKeys,
    below: JobKey,
    (handler, source, tenant): (Option<&str>, Option<&str>, Option<&str>),
    limit: i64,
) -> sqlx::Result<Vec<DeadJob>> {
    let query = format!(
        "select d.delivery, d.event, d.subscription, d.run, s.name as source, h.name as handler, d.attempt, d.reason,
                d.error, d.redriven_to, d.died_at, d.dismissed_at, d.lane_label as lane, d.seq
           from hookgate.dead d
           join hookgate.subscriptions u on u.id = d.subscription
           join hookgate.handlers h on h.id = u.handler
           join hookgate.sources s on s.id = u.source
          where (d.delivery, d.event, d.subscription, d.run) < ($1, $2, $3, $4)
            and ($5::text is null or h.name = $5) and {} and {}
          order by d.delivery desc, d.event desc, d.subscription desc, d.run desc
          limit $6",
        selects_by_name("s.id", "$7::text", "null::text"),
        serves(("d.subscription", &tenants::key_sql("d")), "$8::text")
    );
    let mut dead: Vec<DeadJob> = sql!(AssertSqlSafe(query), below, handler, limit, source, tenant)
        .all(conn)
        .await?;
    for one in &mut dead {
        crate::deliveries::open_error(&mut *conn, keys, one.delivery, &mut one.error).await;
    }
    Ok(dead)
}

/// Those of these jobs that are unfinished.
pub(super) async fn named(conn: &mut PgConnection, jobs: &[NamedJob]) -> sqlx::Result<Vec<Picked>> {
    let query = "\
         select distinct j.* from jsonb_to_recordset($1) as n(delivery uuid, event int, run int, handler text)
          cross join lateral (
                select j.delivery, j.event, j.subscription, j.run, j.lane from hookgate.jobs j
                 where (j.delivery, j.event, j.run) = (n.delivery, n.event, n.run)
                   and (select handler from hookgate.subscriptions where id = j.subscription)
                     = (select id from hookgate.handlers where name = n.handler) offset 0) j";
    sql!(query, serde_json::json!(jobs)).all(conn).await
}

/// A dead job that is neither dismissed nor moved to another handler.
#[derive(Debug, FromRow)]
pub(super) struct Dismissible {
    #[sqlx(flatten)]
    pub(super) key: JobKey,
    pub(super) handler: String,
    pub(super) is_cancelled: bool,
    pub(super) died_at: DateTime<Utc>,
}

impl Dismissible {
    /// The primary key, in the order in which rows are locked.
    pub(super) fn sort_key(&self) -> (Uuid, i32, i32, i32) {
        (
            self.key.delivery,
            self.key.event,
            self.key.subscription,
            self.key.run,
        )
    }
}

/// Returns the jobs of these deliveries that can be dismissed, optionally only those of one handler or event.
pub(super) async fn dismissible(
    conn: &mut PgConnection,
    deliveries: &[Uuid],
    handler: Option<&str>,
    event: Option<i32>,
) -> sqlx::Result<Vec<Dismissible>> {
    let query = format!(
        "select d.delivery, d.event, d.subscription, d.run, h.name as handler, d.reason = 'cancelled' as is_cancelled,
                d.died_at
           from {} d
           join hookgate.handlers h on h.id = (select handler from hookgate.subscriptions where id = d.subscription)
          where d.delivery = any($1) and d.dismissed_at is null and d.redriven_to is null
            and ($2::text is null or h.name = $2)
            and ($3::int is null or d.event = $3 or $3 = any(d.elements))",
        all_dead()
    );
    sql!(AssertSqlSafe(query), deliveries, handler, event)
        .all(conn)
        .await
}

/// Dismisses those of these jobs that are still dead, and returns how many. `jobs` must be sorted by primary key, so that
/// rows are locked in a consistent order.
pub(super) async fn dismiss(conn: &mut PgConnection, jobs: &[JobKey]) -> sqlx::Result<i64> {
    let mut dismissed = 0;
    // A replay locks the two tables in the same order.
    for table in ["restored_dead", "dead"] {
        let query = format!(
            "with target as materialized (
                 select t.*
                   from unnest($1::uuid[], $2::int[], $3::int[], $4::int[]) as k(delivery, event, subscription, run)
                  cross join lateral (
                        select d.delivery, d.event, d.subscription, d.run from hookgate.{table} d
                         where (d.delivery, d.event, d.subscription, d.run) = (k.delivery, k.event, k.subscription, k.run)
                           and d.dismissed_at is null and d.redriven_to is null
                           for update) t
             )
             update hookgate.{table} d set dismissed_at = now() from target t
              where (d.delivery, d.event, d.subscription, d.run) = (t.delivery, t.event, t.subscription, t.run)"
        );
        dismissed += sql!(AssertSqlSafe(query))
            .bind_jobs(jobs)
            .affected(&mut *conn)
            .await? as i64;
    }
    Ok(dismissed)
}
