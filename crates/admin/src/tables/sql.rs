//! Reads the state of a forward's jobs.

use hookgate_store::sql::sql;
use sqlx::PgConnection;

use super::api::TableQueue;

/// Returns `None` if the forward is retired or not registered.
pub(super) async fn queue(
    conn: &mut PgConnection,
    forward: &str,
) -> sqlx::Result<Option<TableQueue>> {
    let query = "\
         select coalesce(s.sources, '{}') as sources, s.paused is true as paused, j.pending, j.retrying,
                -- The first 48 bits of a delivery's id are its time in milliseconds.
                extract(epoch from now())::bigint
                    - ('x' || left(replace(j.oldest, '-', ''), 12))::bit(48)::bigint / 1000 as lag_seconds,
                (select count(*) from hookgate.dead d join hookgate.subscriptions u on u.id = d.subscription
                  where u.handler = h.id and d.redriven_to is null and d.dismissed_at is null and not d.erased)
                    + (select count(*) from hookgate.missed_jobs where handler = h.id and closed_at is null) as unapplied,
                (select succeeded_at from hookgate.streaks where handler = h.name) as last_event_at
           from hookgate.handlers h
          cross join lateral (
                select array_agg(s.name order by s.name) as sources, bool_or(u.paused) as paused
                  from hookgate.subscriptions u join hookgate.sources s on s.id = u.source
                 where u.handler = h.id and u.parent is null and u.active) s
          cross join lateral (
                select count(*) as pending, count(j.failing_since) as retrying, min(j.delivery::text collate \"C\") as oldest
                  from hookgate.jobs j join hookgate.subscriptions u on u.id = j.subscription
                 where u.handler = h.id) j
          where h.name = $1 and h.retired_at is null";
    sql!(query, forward).optional(conn).await
}

/// Returns each object type whose last backfill succeeded, with the number of objects that it listed. Running and
/// cancelled backfills are ignored, and so are those of a source that the forward no longer has.
pub(super) async fn backfilled_types(
    conn: &mut PgConnection,
    forward: &str,
    sources: &[String],
) -> sqlx::Result<Vec<(String, i64)>> {
    let query = "\
         select name, coalesce((progress -> 'types' -> name ->> 'listed')::bigint, 0)
           from (select distinct on (o.name) o.name, b.state, b.progress
                   from hookgate.backfills b, unnest(b.objects) as o (name)
                  where b.forward = $1 and b.state in ('done', 'failed') and split_part(b.source, '.', 1) = any($2)
                  order by o.name, b.id desc) latest
          where state = 'done'";
    sql!(query, forward, sources).all(conn).await
}
