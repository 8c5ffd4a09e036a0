//! Queries for forwards that others have replaced, for example by splitting or merging them.
//!
//! A replacement is *pending* while `replaced_by` is set and `replaced_at` is not. A replaced forward has only inactive
//! subscriptions. Its queued jobs are handed over once no worker can run them. Until then, a row of `selection_gaps` with
//! the aspect `replacement` keeps the task that scans gaps awake.

use chrono::{DateTime, Utc};
use sqlx::{AssertSqlSafe, FromRow, PgConnection};

use crate::sql::sql;

/// The pending replacements that can be completed. A forward with another destination may belong to a gateway with a
/// different file, so it counts as replaced only when its workers have made way for those of a successor.
const DUE: &str = "\
     select h.id, max(g.began_at) as began_at
       from hookgate.selection_gaps g join hookgate.handlers h on h.id = g.handler
       join hookgate.handlers n on n.id = any(h.replaced_by)
      where g.aspect = 'replacement' and h.replaced_at is null
        and (n.destination = h.destination
             or exists (select from hookgate.workers where n.name = any(handlers))
                and not exists (select from hookgate.workers where h.name = any(handlers)))
      group by h.id";

/// Records that the forward `new[i]` is to replace `old[i]`. The caller has locked the registry, and has stored the new
/// ones with their destinations.
pub async fn record(
    conn: &mut PgConnection,
    old: &[&str],
    new: &[&str],
    release: i64,
) -> sqlx::Result<()> {
    let query = "\
         with pairs as materialized (
             select o.id as old, n.id as new, o.destination = n.destination as has_same_destination
               from unnest($1::text[], $2::text[]) as p(old, new)
               join hookgate.handlers o on o.name = p.old
               join hookgate.handlers n on n.name = p.new
         ), replaced as (
             update hookgate.handlers h
                set release = case when replaced_at is null then release else $3 end,
                    replaced_by = array(select unnest(replaced_by) except select new from pairs where old = h.id)
                                  || array(select new from pairs where old = h.id order by new)
              where id in (select old from pairs)
         ), successors as (
             update hookgate.handlers h
                set replaces = array(select unnest(replaces) union select old from pairs where new = h.id and has_same_destination)
              where id in (select new from pairs)
         )
         insert into hookgate.selection_gaps (handler, before, after, began_at, ended_at, runs, aspect)
         select distinct old, '[]'::jsonb, '[]'::jsonb, now(), now(), true, 'replacement' from pairs";
    sql!(query, old, new, release).run(conn).await
}

pub async fn any_due(conn: &mut PgConnection) -> sqlx::Result<bool> {
    let query = format!("select exists ({DUE})");
    sql!(AssertSqlSafe(query)).value(conn).await
}

/// Completes the replacements that are due, and returns the names of each old and new forward. The caller has locked the
/// registry.
///
/// The old forward gets the release of the new one, so that an older file does not bring it back.
pub async fn complete(conn: &mut PgConnection) -> sqlx::Result<Vec<(String, String)>> {
    let query = format!(
        "with replaced as (
             update hookgate.handlers h
                set replaced_at = due.began_at,
                    release = (select release from hookgate.handlers where id = h.replaced_by[cardinality(h.replaced_by)])
               from ({DUE}) due where h.id = due.id
             returning h.id, h.name, h.replaced_by
         ), unsubscribed as (
             update hookgate.subscriptions set active = false where parent is null and handler in (select id from replaced)
         )
         select r.name, n.name from replaced r join hookgate.handlers n on n.id = any(r.replaced_by) order by r.id, n.id"
    );
    sql!(AssertSqlSafe(query)).all(conn).await
}

/// A replaced forward whose jobs can be handed over.
#[derive(Debug, FromRow)]
pub struct PendingHandover {
    pub id: i64,
    pub handler_id: i32,
    pub handler: String,
    /// When its successors were activated.
    pub began_at: DateTime<Utc>,
}

/// Also returns a forward that is not replaced after all, because it has returned or has kept its workers for an hour.
pub async fn next_handover(conn: &mut PgConnection) -> sqlx::Result<Option<PendingHandover>> {
    let query = "\
         select g.id, h.id as handler_id, h.name as handler, g.began_at
           from hookgate.selection_gaps g join hookgate.handlers h on h.id = g.handler
          where g.aspect = 'replacement'
            and case when h.replaced_at is null then h.replaced_by = '{}' or g.began_at < now() - interval '1 hour'
                     else not exists (select from hookgate.workers where h.name = any(handlers))
                          and (select true from hookgate.jobs j join hookgate.subscriptions u on u.id = j.subscription
                                where u.handler = h.id and j.state = 'running' limit 1) is null
                          and (select true from hookgate.lanes l join hookgate.subscriptions u on u.id = l.subscription
                                where u.handler = h.id and l.worker is not null limit 1) is null end
          order by g.id limit 1";
    sql!(query).optional(conn).await
}

#[derive(Debug, FromRow)]
pub struct Successor {
    pub name: String,
    pub has_same_destination: bool,
}

/// The forwards that take over this one's jobs. A paused forward has none, because its jobs would then run.
pub async fn successors(conn: &mut PgConnection, handler_id: i32) -> sqlx::Result<Vec<Successor>> {
    let query = "\
         select n.name, (n.destination = h.destination) is true as has_same_destination
           from hookgate.handlers h join hookgate.handlers n on n.id = any(h.replaced_by)
          where h.id = $1 and h.replaced_at is not null and h.paused_at is null
            and not exists (select from hookgate.subscriptions u
                             where u.handler = h.id and u.parent is null and u.paused_at is not null)
          order by n.id";
    sql!(query, handler_id).all(conn).await
}

pub async fn finish_handover(conn: &mut PgConnection, id: i64) -> sqlx::Result<()> {
    let query = "\
         with finished as (
             delete from hookgate.selection_gaps where id = $1
             returning handler, began_at < now() - interval '1 hour' as has_expired
         )
         update hookgate.handlers set replaced_by = '{}'
          where id = (select handler from finished where has_expired) and replaced_at is null";
    sql!(query, id).run(conn).await
}
