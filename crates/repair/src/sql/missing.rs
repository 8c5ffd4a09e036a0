//! Queries for the table `missing_events`: what a provider lists and the source has no receipt for. It holds no payloads.
//!
//! Providers list newest first, and events must come back oldest first, so a window is read whole before anything is
//! recovered. A page's events commit with the next page's token, so any gateway can go on after a crash.

use std::time::Duration;

use chrono::{DateTime, Utc};
use hookgate_store::sql::sql;
use sqlx::{FromRow, PgConnection};

use crate::compare::window::LAG;

/// An event that a page has shown to be missing.
#[derive(Debug, Clone, FromRow)]
pub(crate) struct Found {
    /// The key of its receipt.
    pub(crate) key: [u8; 16],
    pub(crate) event_id: String,
    pub(crate) event_type: Option<String>,
    pub(crate) endpoint: String,
    pub(crate) handle: String,
    pub(crate) listed_at: DateTime<Utc>,
    pub(crate) happened_at: DateTime<Utc>,
    pub(crate) is_wanted: bool,
}

/// Adds events with distinct keys. One that is listed again keeps its earliest time. The webhook of a very young event gets
/// a second to arrive by itself. Returns the keys that are new.
pub(crate) async fn add(
    conn: &mut PgConnection,
    source: i32,
    found: &[Found],
) -> sqlx::Result<Vec<[u8; 16]>> {
    let query = "\
         with added as (
             insert into hookgate.missing_events as m
                    (source, key, event_id, event_type, endpoint, handle, listed_at, happened_at, is_wanted, due_at)
             select $1, f.*, least(f.listed_at, now()) + interval '1 second'
               from unnest($2::bytea[], $3::text[], $4::text[], $5::text[], $6::text[], $7::timestamptz[],
                           $8::timestamptz[], $9::bool[])
                    as f(key, event_id, event_type, endpoint, handle, listed_at, happened_at, is_wanted)
                 on conflict (source, key) do update set listed_at = excluded.listed_at, happened_at = excluded.happened_at
              where (excluded.listed_at, excluded.happened_at) < (m.listed_at, m.happened_at)
         )
         select key from unnest($2::bytea[]) as f(key)
          where (select true from hookgate.missing_events m where m.source = $1 and m.key = f.key) is null";
    sql!(query, source)
        .bind_column(found, |event| event.key)
        .bind_column(found, |event| event.event_id.as_str())
        .bind_column(found, |event| event.event_type.as_deref())
        .bind_column(found, |event| event.endpoint.as_str())
        .bind_column(found, |event| event.handle.as_str())
        .bind_column(found, |event| event.listed_at)
        .bind_column(found, |event| event.happened_at)
        .bind_column(found, |event| event.is_wanted)
        .values(conn)
        .await
}

/// Takes events that are no longer in doubt out of their gaps, unless a person has seen and dismissed them.
/// `also_lost` tries those again that were given up.
/// Returns whether there were any.
pub(crate) async fn remove_from_gaps(
    conn: &mut PgConnection,
    source: i32,
    found: &[Found],
    also_lost: bool,
) -> sqlx::Result<bool> {
    let query = "\
         update hookgate.missing_events m
            set gap = null, problem = null, tries = 0, resends = 0, due_at = now(), found_at = now(),
                endpoint = f.endpoint, handle = f.handle
           from unnest($3::bytea[], $4::text[], $5::text[]) as f(key, endpoint, handle)
          where m.source = $1 and m.key = f.key and m.gap is not null
            and (select case when in_doubt then (dismissed_at > m.found_at) is not true and m.resends = 0 else $2 end
                   from hookgate.repair_gaps where id = m.gap)";
    let statement = sql!(query, source, also_lost)
        .bind_column(found, |event| event.key)
        .bind_column(found, |event| event.endpoint.as_str())
        .bind_column(found, |event| event.handle.as_str());
    Ok(statement.affected(conn).await? > 0)
}

/// Lets events run that a person has asked for, whatever is in doubt about them.
pub(crate) async fn approve(
    conn: &mut PgConnection,
    source: i32,
    keys: &[[u8; 16]],
) -> sqlx::Result<()> {
    let query = "\
         update hookgate.missing_events
            set is_chosen = true, gap = null, problem = null, tries = 0, resends = 0, due_at = now(), found_at = now()
          where source = $1 and key = any($2)";
    sql!(query, source, keys).run(conn).await
}

/// Deletes the events in doubt that turned out not to be the source's. Returns whether there were any.
pub(crate) async fn delete_foreign(
    conn: &mut PgConnection,
    source: i32,
    endpoint: &str,
    keys: &[[u8; 16]],
) -> sqlx::Result<bool> {
    let query = "\
         delete from hookgate.missing_events m
          where source = $1 and endpoint = $2 and key = any($3)
            and (select in_doubt and dismissed_at is null from hookgate.repair_gaps where id = m.gap)";
    Ok(sql!(query, source, endpoint, keys).affected(conn).await? > 0)
}

/// Makes the events due that wait after a failure, because somebody may have fixed its cause.
pub(crate) async fn retry_now(conn: &mut PgConnection, source: i32) -> sqlx::Result<()> {
    let query = "\
         update hookgate.missing_events set due_at = least(due_at, now()), problem = null, tries = 0, resends = 0
          where source = $1 and gap is null and problem is not null";
    sql!(query, source).run(conn).await
}

/// A missing event whose turn has come.
#[derive(Debug, Clone, FromRow)]
pub(crate) struct Due {
    #[sqlx(flatten)]
    pub(crate) event: Found,
    pub(crate) tries: i32,
    pub(crate) resends: i32,
    pub(crate) is_chosen: bool,
    pub(crate) found_at: DateTime<Utc>,
}

/// Takes the next events: those that a handler wants first, and of them the oldest.
pub(crate) async fn take(
    conn: &mut PgConnection,
    source: i32,
    limit: i64,
) -> sqlx::Result<Vec<Due>> {
    let query = "\
         with taken as (
             update hookgate.missing_events set tried_at = now()
              where source = $1 and key = any(array(
                    select key from hookgate.missing_events where source = $1 and gap is null and due_at <= now()
                     order by is_wanted desc, happened_at limit $2))
             returning *
         )
         select * from taken order by is_wanted desc, happened_at";
    sql!(query, source, limit).all(conn).await
}

/// When and why an event is tried again.
#[derive(Debug, Clone)]
pub(crate) struct Postponed {
    pub(crate) key: [u8; 16],
    pub(crate) wait: Duration,
    pub(crate) was_resent: bool,
    pub(crate) problem: Option<String>,
}

pub(crate) async fn postpone(
    conn: &mut PgConnection,
    source: i32,
    events: &[Postponed],
) -> sqlx::Result<()> {
    let query = "\
         update hookgate.missing_events m
            set due_at = now() + make_interval(secs => p.wait), tries = m.tries + 1,
                resends = m.resends + p.was_resent::int, problem = p.problem
           from unnest($2::bytea[], $3::float8[], $4::bool[], $5::text[]) as p(key, wait, was_resent, problem)
          where m.source = $1 and m.key = p.key";
    sql!(query, source)
        .bind_column(events, |event| event.key)
        .bind_column(events, |event| event.wait.as_secs_f64())
        .bind_column(events, |event| event.was_resent)
        .bind_column(events, |event| event.problem.as_deref())
        .run(conn)
        .await
}

/// An event that is no longer missing.
#[derive(Debug, Clone, Copy, FromRow)]
pub(crate) struct Arrived {
    pub(crate) key: [u8; 16],
    /// Whether repair had begun on it. Otherwise its webhook was only slow.
    pub(crate) was_tried: bool,
    pub(crate) was_resent: bool,
    pub(crate) was_lost: bool,
    /// Whether it happened just before a start, whose comparison did not wait for its webhook.
    pub(crate) was_in_flight: bool,
}

/// Deletes the events that have a receipt now. Without `all`, looks only at those that were tried in the last minute.
pub(crate) async fn delete_arrived(
    conn: &mut PgConnection,
    source: i32,
    all: bool,
) -> sqlx::Result<Vec<Arrived>> {
    let query = "\
         delete from hookgate.missing_events m
          where m.source = $1 and ($2 or m.tried_at > now() - interval '1 minute')
            -- `offset 0` keeps this a lookup by key, whose cost does not grow with the receipts.
            and exists (select from hookgate.receipts r where r.source = m.source and r.key = m.key offset 0)
         returning m.key, m.tried_at is not null as was_tried, m.resends > 0 as was_resent, m.gap is not null as was_lost,
                   (select m.found_at < m.happened_at + $3 and m.found_at between s.start_at and s.start_at + interval '5 seconds'
                      from hookgate.repair_sources s where s.source = $1) is true as was_in_flight";
    sql!(query, source, all, LAG).all(conn).await
}

/// Deletes events that must not be brought back, or that turned out to be none.
pub(crate) async fn forget(
    conn: &mut PgConnection,
    source: i32,
    keys: &[[u8; 16]],
) -> sqlx::Result<()> {
    sql!(
        "delete from hookgate.missing_events where source = $1 and key = any($2)",
        source,
        keys
    )
    .run(conn)
    .await
}

/// The events that are not given up, and happened before `time`.
pub(crate) async fn older(
    conn: &mut PgConnection,
    source: i32,
    time: DateTime<Utc>,
) -> sqlx::Result<Vec<[u8; 16]>> {
    let query = "select key from hookgate.missing_events where source = $1 and gap is null and happened_at < $2";
    sql!(query, source, time).values(conn).await
}

/// How long it takes until the next event is due. `None` if none is missing.
pub(crate) async fn wait(conn: &mut PgConnection, source: i32) -> sqlx::Result<Option<Duration>> {
    let query = "\
         select extract(epoch from min(due_at) - now())::float8 from hookgate.missing_events
          where source = $1 and gap is null";
    let seconds: Option<f64> = sql!(query, source).value(conn).await?;
    Ok(seconds.map(|seconds| Duration::try_from_secs_f64(seconds).unwrap_or_default()))
}
