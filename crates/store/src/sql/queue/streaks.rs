//! Queries for the table `streaks`, which has each handler's last success and the first failure after it.

use std::time::Instant;

use chrono::{DateTime, Utc};
use sqlx::{FromRow, PgConnection};
use uuid::Uuid;

use crate::sql::sql;

/// What a worker has seen of a handler since it last wrote.
#[derive(Debug, Clone, Copy, Default)]
pub struct Streak {
    pub succeeded: Option<Instant>,
    /// When the first event after that success began to fail, and its delivery.
    pub failed: Option<(Instant, Uuid)>,
    /// How many answers counted as successes against a sign in their body, and the delivery of the last.
    pub doubted: i64,
    pub doubted_delivery: Option<Uuid>,
}

/// Merges these with what other workers have written. Locks the rows in key order.
pub async fn record(conn: &mut PgConnection, streaks: &[(String, Streak)]) -> sqlx::Result<()> {
    let query = "\
         insert into hookgate.streaks as s (handler, succeeded_at, failed_at, failed_delivery, doubted, doubted_delivery,
                                            doubted_since, doubted_at)
         select handler, now() - make_interval(secs => succeeded), now() - make_interval(secs => failed), delivery,
                doubted, doubted_delivery, at, at
           from unnest($1::text[], $2::float8[], $3::float8[], $4::uuid[], $5::int8[], $6::uuid[])
                as w (handler, succeeded, failed, delivery, doubted, doubted_delivery),
                lateral (select case when doubted > 0 then now() end as at) t
          order by handler
             on conflict (handler) do update
            set succeeded_at = greatest(s.succeeded_at, excluded.succeeded_at),
                doubted = excluded.doubted
                          + case when excluded.doubted_at > s.doubted_at + interval '1 day' then 0 else s.doubted end,
                doubted_since = case when excluded.doubted_at > s.doubted_at + interval '1 day' then excluded.doubted_at
                                     else least(s.doubted_since, excluded.doubted_at) end,
                doubted_at = greatest(s.doubted_at, excluded.doubted_at),
                doubted_delivery = coalesce(excluded.doubted_delivery, s.doubted_delivery),
                (failed_at, failed_delivery) = (
                    select * from (values (s.failed_at, s.failed_delivery),
                                          (excluded.failed_at, excluded.failed_delivery)) as f (at, delivery)
                     where f.at > greatest(s.succeeded_at, excluded.succeeded_at, '-infinity')
                     order by f.at limit 1)";
    let now = Instant::now();
    let ago = |at: Instant| now.duration_since(at).as_secs_f64();
    sql!(query)
        .bind_column(streaks, |(handler, _)| handler.as_str())
        .bind_column(streaks, |(_, streak)| streak.succeeded.map(ago))
        .bind_column(streaks, |(_, streak)| streak.failed.map(|(at, _)| ago(at)))
        .bind_column(streaks, |(_, streak)| {
            streak.failed.map(|(_, delivery)| delivery)
        })
        .bind_column(streaks, |(_, streak)| streak.doubted)
        .bind_column(streaks, |(_, streak)| streak.doubted_delivery)
        .run(conn)
        .await
}

/// A forward's answers that counted as successes against a sign in their body.
#[derive(Debug, FromRow)]
pub struct SuspiciousSuccesses {
    pub handler: String,
    pub answers: i64,
    pub since: DateTime<Utc>,
    /// The delivery of the last one, and whether that came within the hour.
    pub delivery: Uuid,
    pub is_recent: bool,
}

/// The forwards that had such an answer within a week.
pub async fn suspicious_successes(
    conn: &mut PgConnection,
) -> sqlx::Result<Vec<SuspiciousSuccesses>> {
    let query = "\
         select handler, doubted as answers, doubted_since as since, doubted_delivery as delivery,
                doubted_at > now() - interval '1 hour' as is_recent
           from hookgate.streaks where doubted_at > now() - interval '7 days' order by handler";
    sql!(query).all(conn).await
}

/// A handler's jobs that began to fail after its last success, and are still retried.
#[derive(Debug, Clone, Default, FromRow)]
pub struct Failing {
    pub handler: String,
    pub events: i64,
    /// Whether all were only put off, as after a 429.
    pub is_deferred: bool,
    /// Whether the failure has happened again after a wait, and not only to requests that were sent together.
    pub is_repeated: bool,
    /// The number of tenants or endpoints that they belong to. `None` if a job belongs to neither.
    pub customers: Option<i64>,
    /// Whether one more event has failed since that success, and is no longer retried.
    pub has_earlier: bool,
    /// The other jobs in their lanes.
    pub behind: i64,
    /// The time since the first failure.
    pub seconds: i64,
    /// The newest of their deliveries, and the status of its last attempt.
    pub delivery: Uuid,
    pub status: Option<i16>,
}

/// Describes the handlers of these subscriptions, in one scan of `jobs`.
pub async fn failing(conn: &mut PgConnection, subscriptions: &[i32]) -> sqlx::Result<Vec<Failing>> {
    let query = "\
         with asked as materialized (
             select a.id, u.parent, h.name, s.succeeded_at, s.failed_at, s.failed_delivery
               from unnest($1::int[]) as a (id)
              cross join lateral (select handler, parent from hookgate.subscriptions where id = a.id offset 0) u
               join hookgate.handlers h on h.id = u.handler
               left join hookgate.streaks s on s.handler = h.name
         ), counted as (
             select a.name as handler, count(distinct (j.delivery, j.event)) as events,
                    bool_and(j.failures = 0) as is_deferred,
                    bool_or(j.attempt > 1 and j.state <> 'running' or j.attempt > 2)
                        or max(j.failing_since) - min(j.failing_since) > interval '30 seconds' as is_repeated,
                    case when bool_and(a.parent is not null or coalesce(j.tenant_key, 0) <> 0)
                         then count(distinct (j.subscription, j.tenant_key)) end as customers,
                    bool_and(j.delivery <> a.failed_delivery) is true as has_earlier,
                    coalesce(sum(l.pending - 1), 0)::bigint as behind,
                    extract(epoch from now() - min(least(j.failing_since, a.failed_at)))::bigint as seconds,
                    max(j.delivery::text collate \"C\")::uuid as delivery
               from asked a
               join hookgate.jobs j on j.subscription = a.id
               left join hookgate.lanes l on l.lane = j.lane
              where j.failing_since > coalesce(a.succeeded_at, '-infinity') and j.state <> 'held'
                and (l.state in ('halted', 'paused')) is not true
              group by a.name
         )
         select c.*, (select t.status from hookgate.attempts t
                       where t.delivery = c.delivery and t.subscription in (select id from asked where name = c.handler)
                       order by t.ended_at desc limit 1) as status
           from counted c order by c.handler";
    sql!(query, subscriptions).all(conn).await
}
