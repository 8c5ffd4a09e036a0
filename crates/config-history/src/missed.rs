//! Queries for the table `missed_jobs`: each handler's list of the events that it missed because of a setting
//! that was later rolled back. An entry is closed when the event gets a job, or an operator dismisses it.
//!
//! An event is *doubtful* if running it could repeat an effect, so an operator must confirm it. It is *dropped* if it
//! had a job, but `order = "latest"` or a script skipped that job. Only a replay runs dropped events.

use chrono::{DateTime, Utc};
use hookgate_base::late_work::Reason;
use hookgate_store::sql::admin::replays::Queued;
use hookgate_store::sql::config::history::gaps::{Candidate, Gap};
use hookgate_store::sql::ordering::place::Place;
use hookgate_store::sql::search::Stamp;
use hookgate_store::sql::sql;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

/// An event that a handler missed.
#[derive(Debug)]
pub struct MissedEvent<'a> {
    pub delivery: &'a Candidate,
    /// Its index in the delivery.
    pub event: i32,
    /// The event's correct type, if the stored one is wrong.
    pub new_type: Option<&'a str>,
    /// Why it waits for an operator. `None` if it runs at once.
    pub reason: Option<Reason>,
}

/// Records that these events missed a gap's handler.
pub async fn add(
    conn: &mut PgConnection,
    gap: &Gap,
    events: &[MissedEvent<'_>],
) -> sqlx::Result<()> {
    let query = "\
         insert into hookgate.missed_jobs (handler, delivery, event, received_at, is_doubtful, event_type, reason)
         select $1, * from unnest($2::uuid[], $3::int[], $4::timestamptz[], $5::bool[], $6::text[], $7::text[])
             on conflict do nothing";
    sql!(query, gap.handler_id)
        .bind_column(events, |missed| missed.delivery.id)
        .bind_column(events, |missed| missed.event)
        .bind_column(events, |missed| missed.delivery.received_at)
        .bind_column(events, |missed| {
            missed
                .reason
                .as_ref()
                .is_some_and(Reason::needs_confirmation)
        })
        .bind_column(events, |missed| missed.new_type)
        .bind_column(events, |missed| missed.reason.as_ref().map(Reason::as_str))
        .run(conn)
        .await
}

/// Puts the events of a delivery back that this transaction has [taken](take) off a handler's list.
pub async fn put_back(
    conn: &mut PgConnection,
    handler: &str,
    (delivery, events): (Uuid, &[i32]),
    reason: &Reason,
) -> sqlx::Result<()> {
    let query = "\
         update hookgate.missed_jobs set closed_at = null, reason = $4
          where handler = (select id from hookgate.handlers where name = $1) and delivery = $2 and event = any($3)";
    sql!(query, handler, delivery, events, reason.as_str())
        .run(conn)
        .await
}

/// Removes the open entries of these deliveries that have a corrected event type. An earlier configuration computed
/// that type, so it may be outdated.
pub async fn forget_retyped(conn: &mut PgConnection, ids: &[Uuid]) -> sqlx::Result<()> {
    let query = "delete from hookgate.missed_jobs where delivery = any($1) and event_type is not null and closed_at is null";
    sql!(query, ids).run(conn).await
}

/// Lists those events of the deliveries `$1` that have never been handled, and whose last attempt `a` for the subscription `u`
/// meets a condition. An event that was taken off the list before that attempt returns to it.
fn add_dropped_sql(condition: &str) -> AssertSqlSafe<String> {
    AssertSqlSafe(format!(
        "with found as materialized (
             select u.handler, a.delivery, e.event, d.received_at, a.ended_at
               from hookgate.deliveries d
               join hookgate.attempts a on (a.retention, a.delivery) = (d.retention, d.id)
              cross join lateral (select handler from hookgate.subscriptions where id = a.subscription offset 0) u
              cross join unnest(coalesce(a.elements, array[a.event])) as e(event)
              where d.id = any($1) and a.delivery = any($1) and d.erased_at is null and {condition}
                and (select true from hookgate.attempts x
                      where (x.retention, x.delivery, x.subscription) = (a.retention, a.delivery, a.subscription)
                        and (x.event = e.event or e.event = any(x.elements))
                        and (x.outcome = 'ok' or x.ended_at > a.ended_at) limit 1) is null
                and (select true from hookgate.jobs j
                      where (j.delivery, j.subscription) = (a.delivery, a.subscription)
                        and (j.event = e.event or e.event = any(j.elements)) limit 1) is null
         ), returned as (
             update hookgate.missed_jobs m set closed_at = null, is_doubtful = true, is_dropped = true
               from found f
              where (m.delivery, m.event, m.handler) = (f.delivery, f.event, f.handler) and m.closed_at < f.ended_at
         )
         insert into hookgate.missed_jobs (handler, delivery, event, received_at, is_doubtful, is_dropped)
         select handler, delivery, event, received_at, true, true from found on conflict do nothing"
    ))
}

/// Lists the events of these deliveries that rolled back skip rules have dropped for a gap's handler.
pub async fn add_dropped(conn: &mut PgConnection, gap: &Gap, ids: &[Uuid]) -> sqlx::Result<()> {
    let query = add_dropped_sql(
        "exists (select from hookgate.selection_gaps g
                  where g.id = $2 and g.handler = u.handler and a.ended_at >= g.dropped_since
                    and case g.aspect when 'script' then a.outcome = 'skipped' and a.script <> all(g.scripts)
                                      else a.outcome in ('superseded', 'stale') and a.ended_at <= g.ended_at end
                    and (g.aspect <> 'source'
                         or (select coalesce(template, id) from hookgate.sources where id = d.source) = any(g.sources)))",
    );
    sql!(query, ids, gap.id).run(conn).await
}

/// Lists the events of these deliveries that were skipped as superseded or stale since this time.
pub async fn add_replaced(
    conn: &mut PgConnection,
    ids: &[Uuid],
    since: DateTime<Utc>,
) -> sqlx::Result<()> {
    sql!(
        add_dropped_sql("a.outcome in ('superseded', 'stale') and a.ended_at >= $2"),
        ids,
        since
    )
    .run(conn)
    .await
}

/// SQL condition: the entry is open, and belongs to the handler named `$1`.
const OPEN: &str =
    "handler = (select id from hookgate.handlers where name = $1) and closed_at is null";

/// Returns the oldest `limit` deliveries that a handler has missed.
pub async fn oldest(
    conn: &mut PgConnection,
    handler: &str,
    (with_doubtful, with_dropped): (bool, bool),
    limit: i64,
) -> sqlx::Result<Vec<Uuid>> {
    let query = format!(
        "select distinct delivery from hookgate.missed_jobs where {OPEN} and ($2 or not is_doubtful) and ($4 or not is_dropped)
          order by 1 limit $3"
    );
    sql!(
        AssertSqlSafe(query),
        handler,
        with_doubtful,
        limit,
        with_dropped
    )
    .values(conn)
    .await
}

/// Returns why these deliveries wait, and whether they run only if an operator confirms it. Earlier releases stored no reason.
pub async fn reasons(
    conn: &mut PgConnection,
    handler: &str,
    ids: &[Uuid],
) -> sqlx::Result<Vec<(Uuid, Option<Reason>, bool)>> {
    let query = format!(
        "select distinct on (delivery) delivery, reason, is_doubtful from hookgate.missed_jobs
          where {OPEN} and not is_dropped and delivery = any($2) order by delivery, is_doubtful desc"
    );
    sql!(AssertSqlSafe(query), handler, ids).all(conn).await
}

/// Takes these deliveries off a handler's list, and returns their events in order, with any new type. The caller has locked them.
pub async fn take(
    conn: &mut PgConnection,
    handler: &str,
    ids: &[Uuid],
) -> sqlx::Result<Vec<(Uuid, i32, DateTime<Utc>, Option<String>)>> {
    let query = format!(
        "with taken as (update hookgate.missed_jobs set closed_at = now() where {OPEN} and not is_dropped and delivery = any($2)
                        returning delivery, event, received_at, event_type)
         select * from taken order by delivery, event"
    );
    sql!(AssertSqlSafe(query), handler, ids).all(conn).await
}

/// Takes the dropped events off a handler's list that have expired or were erased. Returns their number.
pub async fn close_gone(conn: &mut PgConnection, handler: &str) -> sqlx::Result<u64> {
    let query = format!(
        "update hookgate.missed_jobs m set closed_at = now()
          where {OPEN} and is_dropped
            and (select true from hookgate.deliveries d where d.id = m.delivery and d.erased_at is null limit 1) is null"
    );
    sql!(AssertSqlSafe(query), handler).affected(conn).await
}

/// Returns the position of a missed event's job in its lane, which is the time when the event was received.
pub fn place(received_at: DateTime<Utc>) -> Place {
    Place {
        received_at,
        answered_at: received_at,
        is_unsure: true,
    }
}

/// Takes the events of these new jobs off the list.
pub async fn close_for_jobs(conn: &mut PgConnection, jobs: &[Queued<'_>]) -> sqlx::Result<()> {
    let mut events: Vec<(Uuid, i32, i32)> = Vec::new();
    for Queued { job, .. } in jobs {
        let all = job.elements.iter().flatten().chain([&job.event]);
        events.extend(all.map(|event| (job.delivery, *event, job.subscription)));
    }
    if events.is_empty() {
        return Ok(());
    }
    let query = "\
         update hookgate.missed_jobs m set closed_at = coalesce(m.closed_at, now())
           from unnest($1::uuid[], $2::int[], $3::int[]) as j(delivery, event, subscription)
          where (m.delivery, m.event) = (j.delivery, j.event)
            and m.handler = (select handler from hookgate.subscriptions where id = j.subscription)";
    sql!(query)
        .bind_column(&events, |event| event.0)
        .bind_column(&events, |event| event.1)
        .bind_column(&events, |event| event.2)
        .run(conn)
        .await
}

/// Closes all of a handler's entries without running their events. Returns their number.
pub async fn dismiss(conn: &mut PgConnection, handler: &str) -> sqlx::Result<u64> {
    let query = format!("update hookgate.missed_jobs set closed_at = now() where {OPEN}");
    sql!(AssertSqlSafe(query), handler).affected(conn).await
}

/// The events that one handler has missed.
#[derive(Debug, Clone, FromRow)]
pub struct Missed {
    pub handler: String,
    pub events: i64,
    pub doubtful: i64,
    pub dropped: i64,
    pub reasons: Vec<String>,
    pub oldest: Stamp,
    pub newest: Stamp,
}

/// The missed events of each handler that is neither retired nor replaced.
pub async fn by_handler(conn: &mut PgConnection) -> sqlx::Result<Vec<Missed>> {
    let query = "\
         select h.name as handler, count(*) as events, count(*) filter (where m.is_dropped) as dropped,
                count(*) filter (where m.is_doubtful and not m.is_dropped) as doubtful,
                array_remove(array_agg(distinct m.reason) filter (where not m.is_dropped) || '{}'::text[], null) as reasons,
                min(m.received_at) as oldest, max(m.received_at) as newest
           from hookgate.missed_jobs m join hookgate.handlers h on h.id = m.handler
          where m.closed_at is null and h.retired_at is null and h.replaced_at is null
          group by h.name order by h.name";
    sql!(query).all(conn).await
}
