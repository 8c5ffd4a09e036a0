//! Queries for the table `repair_gaps`, which reports what repair can't recover, or not by itself.

use chrono::{DateTime, Utc};
use hookgate_store::sql::sql;
use sqlx::PgConnection;

use crate::webhooks::attribution::Uncertainty;

/// Reports a time whose events nobody knows. It joins a gap that it touches and that has the same reason, also a dismissed
/// one, which so does not return while its cause lasts. Returns whether there is a new gap.
pub(crate) async fn add_range(
    conn: &mut PgConnection,
    source: i32,
    (since, until): (DateTime<Utc>, DateTime<Utc>),
    reason: &str,
) -> sqlx::Result<bool> {
    let query = "\
         with touched as (
             select * from hookgate.repair_gaps
              where source = $1 and reason = $4 and events is null and since <= $3 and until >= $2
         ), joined as (
             update hookgate.repair_gaps set until = greatest(until, $3)
              where id = (select max(id) from touched)
         )
         insert into hookgate.repair_gaps (source, since, until, reason)
         select $1, $2, $3, $4 where not exists (select from touched)";
    Ok(sql!(query, source, since, until, reason)
        .affected(conn)
        .await?
        == 1)
}

/// Deletes the gaps of time with these reasons that the next comparison covers, which begins at `since`.
pub(crate) async fn withdraw(
    conn: &mut PgConnection,
    source: i32,
    reasons: &[String],
    since: DateTime<Utc>,
) -> sqlx::Result<()> {
    let query = "\
         delete from hookgate.repair_gaps
          where source = $1 and reason = any($2) and events is null and since >= $3";
    sql!(query, source, reasons, since).run(conn).await
}

/// Gives missing events up, or puts them in doubt. They join the open gap with this reason, unless a person has seen its plan.
/// Call [`recount`] afterwards.
pub(crate) async fn add_events(
    conn: &mut PgConnection,
    source: i32,
    keys: &[[u8; 16]],
    reason: &str,
    doubt: Option<&Uncertainty>,
) -> sqlx::Result<()> {
    let query = "\
         with known as (
             select id from hookgate.repair_gaps
              where source = $1 and reason = $3 and events is not null
                and case when dismissed_at is not null then $5
                         else not exists (select from hookgate.repair_passes p where p.source = $1 and p.gap = repair_gaps.id) end
              order by dismissed_at nulls last limit 1
         ), added as (
             insert into hookgate.repair_gaps (source, since, until, reason, events, in_doubt)
             select $1, now(), now(), $3, 0, $4 where not exists (select from known)
             returning id
         )
         update hookgate.missing_events set gap = (select id from known union all select id from added), problem = $3
          where source = $1 and key = any($2)";
    sql!(
        query,
        source,
        keys,
        reason,
        doubt.is_some(),
        doubt.is_some_and(|doubt| doubt.lasts)
    )
    .run(conn)
    .await
}

/// Fits the gaps of known events to the events that they have now, and deletes those that have none.
pub(crate) async fn recount(conn: &mut PgConnection, source: i32) -> sqlx::Result<()> {
    let query = "\
         with counted as (
             select g.id, m.* from hookgate.repair_gaps g,
                    lateral (select count(*) as events, min(least(listed_at, happened_at)) as since, max(listed_at) as until
                               from hookgate.missing_events where gap = g.id) m
              where g.source = $1 and g.events is not null
         ), closed as (
             delete from hookgate.repair_gaps where id in (select id from counted where events = 0)
         )
         update hookgate.repair_gaps g set events = c.events, since = c.since, until = c.until
           from counted c where g.id = c.id and c.events > 0";
    sql!(query, source).run(conn).await
}

/// Deletes the gaps that were dismissed so long ago that no provider lists their events any more, with those events.
pub(crate) async fn purge(conn: &mut PgConnection, source: i32) -> sqlx::Result<()> {
    let query = "\
         delete from hookgate.repair_gaps
          where source = $1 and dismissed_at is not null and greatest(dismissed_at, until) < now() - interval '100 days'";
    sql!(query, source).run(conn).await
}
