//! Queries for forwards that others have replaced, for example by splitting or merging them.
//!
//! A replaced forward has only inactive subscriptions. Its queued jobs are handed over once no worker can run them. Until
//! then, a row of `selection_gaps` with the aspect `replacement` keeps the task that scans gaps awake.

use sqlx::{FromRow, PgConnection};

use crate::sql::sql;

/// Records that the forward `new[i]` replaces `old[i]`. The caller has locked the registry, and has stored the new ones.
///
/// The old forward gets the release of the new one, so that an older file does not bring it back.
pub async fn record(
    conn: &mut PgConnection,
    old: &[&str],
    new: &[&str],
    release: i64,
) -> sqlx::Result<()> {
    let query = "\
         with pairs as materialized (
             select o.id as old, n.id as new
               from unnest($1::text[], $2::text[]) as p(old, new)
               join hookgate.handlers o on o.name = p.old
               join hookgate.handlers n on n.name = p.new
         ), replaced as (
             update hookgate.handlers h
                set replaced_at = coalesce(replaced_at, now()), release = $3,
                    replaced_by = array(select unnest(replaced_by) except select new from pairs where old = h.id)
                                  || array(select new from pairs where old = h.id order by new)
              where id in (select old from pairs)
         ), successors as (
             update hookgate.handlers h
                set replaces = array(select unnest(replaces) union select old from pairs where new = h.id)
              where id in (select new from pairs)
         ), unsubscribed as (
             update hookgate.subscriptions set active = false where parent is null and handler in (select old from pairs)
         )
         insert into hookgate.selection_gaps (handler, before, after, began_at, ended_at, runs, aspect)
         select distinct old, '[]'::jsonb, '[]'::jsonb, now(), now(), true, 'replacement' from pairs";
    sql!(query, old, new, release).run(conn).await
}

/// A replaced forward whose jobs can be handed over.
#[derive(Debug, FromRow)]
pub struct PendingHandover {
    pub id: i64,
    pub handler: String,
    /// Empty if the forward has returned, or if it is paused, because its jobs would then run.
    pub successors: Vec<String>,
}

pub async fn next_handover(conn: &mut PgConnection) -> sqlx::Result<Option<PendingHandover>> {
    let query = "\
         select g.id, h.name as handler,
                array(select n.name from hookgate.handlers n
                       where n.id = any(h.replaced_by) and h.paused_at is null
                         and not exists (select from hookgate.subscriptions u
                                          where u.handler = h.id and u.parent is null and u.paused_at is not null)
                       order by n.id) as successors
           from hookgate.selection_gaps g join hookgate.handlers h on h.id = g.handler
          where g.aspect = 'replacement'
            and (h.replaced_at is null
                 or not exists (select from hookgate.workers where h.name = any(handlers))
                    and (select true from hookgate.jobs j join hookgate.subscriptions u on u.id = j.subscription
                          where u.handler = h.id and j.state = 'running' limit 1) is null
                    and (select true from hookgate.lanes l join hookgate.subscriptions u on u.id = l.subscription
                          where u.handler = h.id and l.worker is not null limit 1) is null)
          order by g.id limit 1";
    sql!(query).optional(conn).await
}

pub async fn finish_handover(conn: &mut PgConnection, id: i64) -> sqlx::Result<()> {
    sql!("delete from hookgate.selection_gaps where id = $1", id)
        .run(conn)
        .await
}
