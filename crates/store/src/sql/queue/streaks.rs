//! Queries for the table `streaks`, which has each handler's last success and the first failure after it, and
//! the event types that it has accepted.

use std::time::Instant;

use chrono::{DateTime, Utc};
use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use crate::sql::sql;

/// How many event types are remembered for a handler. A sender could put anything into the type.
const MAX_ACCEPTED_TYPES: i64 = 1_000;

/// SQL for the type of the event `e`, which has the columns `delivery` and `event`. It is empty if the event has none.
pub const EVENT_TYPE: &str = "
    (select coalesce(case when d.batch is null then d.event_type else d.batch -> e.event ->> 'type' end, '')
       from hookgate.deliveries d where d.id = e.delivery limit 1)";

/// What a worker has seen of a handler since it last wrote.
#[derive(Debug, Clone, Default)]
pub struct Streak {
    pub succeeded: Option<Instant>,
    /// Events that have succeeded, each as its delivery and its index in that.
    pub accepted: Vec<(Uuid, i32)>,
    /// When the first event after that success began to fail, and its delivery.
    pub failed: Option<(Instant, Uuid)>,
    /// How many answers counted as successes against a sign in their body, and the delivery of the last.
    pub doubted: i64,
    pub doubted_delivery: Option<Uuid>,
}

/// Merges these with what other workers have written. Locks the rows in key order.
pub async fn record(conn: &mut PgConnection, streaks: &[(String, Streak)]) -> sqlx::Result<()> {
    let query = format!(
        "insert into hookgate.streaks as s (handler, succeeded_at, failed_at, failed_delivery, doubted, doubted_delivery,
                                            doubted_since, doubted_at, accepted_types)
         select handler, now() - make_interval(secs => succeeded), now() - make_interval(secs => failed), delivery,
                doubted, doubted_delivery, at, at,
                array_remove(array(select distinct {EVENT_TYPE}
                                     from unnest($7::text[], $8::uuid[], $9::int[]) as e (handler, delivery, event)
                                    where e.handler = w.handler), null)
           from unnest($1::text[], $2::float8[], $3::float8[], $4::uuid[], $5::int8[], $6::uuid[])
                as w (handler, succeeded, failed, delivery, doubted, doubted_delivery),
                lateral (select case when doubted > 0 then now() end as at) t
          order by handler
             on conflict (handler) do update
            set succeeded_at = greatest(s.succeeded_at, excluded.succeeded_at),
                accepted_types = case when s.accepted_types @> excluded.accepted_types
                                        or cardinality(s.accepted_types) >= {MAX_ACCEPTED_TYPES} then s.accepted_types
                                      else array(select distinct unnest(s.accepted_types || excluded.accepted_types)) end,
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
                     order by f.at limit 1)"
    );
    let accepted: Vec<_> = streaks
        .iter()
        .flat_map(|(handler, streak)| streak.accepted.iter().map(move |event| (handler, event)))
        .collect();
    let now = Instant::now();
    let ago = |at: Instant| now.duration_since(at).as_secs_f64();
    sql!(AssertSqlSafe(query))
        .bind_column(streaks, |(handler, _)| handler.as_str())
        .bind_column(streaks, |(_, streak)| streak.succeeded.map(ago))
        .bind_column(streaks, |(_, streak)| streak.failed.map(|(at, _)| ago(at)))
        .bind_column(streaks, |(_, streak)| {
            streak.failed.map(|(_, delivery)| delivery)
        })
        .bind_column(streaks, |(_, streak)| streak.doubted)
        .bind_column(streaks, |(_, streak)| streak.doubted_delivery)
        .bind_column(&accepted, |(handler, _)| handler.as_str())
        .bind_column(&accepted, |(_, (delivery, _))| *delivery)
        .bind_column(&accepted, |(_, (_, event))| *event)
        .run(conn)
        .await
}

/// Whether an event of this one's type has ever succeeded in the handler.
pub async fn has_accepted_type(
    conn: &mut PgConnection,
    handler: &str,
    (delivery, event): (Uuid, i32),
) -> sqlx::Result<bool> {
    let query = format!(
        "select exists (select from hookgate.streaks s, (values ($2::uuid, $3::int)) as e (delivery, event)
                         where s.handler = $1 and {EVENT_TYPE} = any(s.accepted_types))"
    );
    sql!(AssertSqlSafe(query), handler, delivery, event)
        .value(conn)
        .await
}

pub async fn accepted_types(conn: &mut PgConnection, handler: &str) -> sqlx::Result<Vec<String>> {
    let query = "select unnest(accepted_types) from hookgate.streaks where handler = $1 order by 1";
    sql!(query, handler).values(conn).await
}

/// Removes these from the handler's accepted types, until an event of such a type succeeds again.
pub async fn forget_types(
    conn: &mut PgConnection,
    handler: &str,
    types: &[String],
) -> sqlx::Result<()> {
    let query = "\
         update hookgate.streaks set accepted_types = array(select unnest(accepted_types) except select unnest($2::text[]))
          where handler = $1";
    sql!(query, handler, types).run(conn).await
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
