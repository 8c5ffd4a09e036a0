//! The statements behind a state table's status.

use hookgate_store::sql::search::Stamp;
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

/// Whether a forward has a backfill that started after the one with this id.
pub(super) async fn has_later_backfill(
    conn: &mut PgConnection,
    forward: &str,
    id: i64,
) -> sqlx::Result<bool> {
    let query = "select exists (select from hookgate.backfills where forward = $1 and id > $2)";
    sql!(query, forward, id).value(conn).await
}

/// When any of these forwards last processed an event.
pub(super) async fn last_event_at(
    conn: &mut PgConnection,
    forwards: &[String],
) -> sqlx::Result<Option<Stamp>> {
    let query = "select max(succeeded_at) from hookgate.streaks where handler = any($1)";
    sql!(query, forwards).value(conn).await
}

/// When the last outage with this kind of notice ended, if that was within an hour. After that, providers are assumed to
/// have retried.
pub(super) async fn recent_outage_end(
    conn: &mut PgConnection,
    notice: &str,
) -> sqlx::Result<Option<Stamp>> {
    let query = "select max(seen_at) from hookgate.notices where kind = $1 and seen_at > now() - interval '1 hour'";
    sql!(query, notice).value(conn).await
}
