//! Records changes to a handler's filter, which is its `from`, `events` and `when`.
//!
//! If a filter is narrowed and later widened again, the handler misses events in between. So each
//! replaced filter is kept as a revision, and later changes open [gaps](super::gaps) to scan.

use sqlx::types::Json;
use sqlx::{AssertSqlSafe, PgConnection};

use crate::rollback::{
    self, Activation, FilterChange, FilterGap, FormerFilter, MAX_HISTORY_AGE, MAX_RESTART_TIME,
};
use crate::sql::config::processes::RUNNING;
use crate::sql::config::registry::HandlerRow;
use crate::sql::sql;

/// Stores the filters that these handlers are about to replace, and opens the resulting gaps. The
/// caller has locked the registry, and stores the handlers next.
///
/// `release` and `fingerprint` are those of the file that the handlers come from.
pub async fn record_changes(
    conn: &mut PgConnection,
    handlers: &[HandlerRow],
    release: i64,
    fingerprint: &str,
    is_revert: bool,
) -> sqlx::Result<()> {
    let changes = find_changes(conn, handlers, release).await?;
    let changed_ids: Vec<i32> = changes.iter().map(|change| change.handler).collect();
    let unrecorded = take_unrecorded_rollbacks(conn, &changed_ids).await?;
    if changes.is_empty() && unrecorded.is_empty() {
        return Ok(());
    }

    let activation = load_activation(conn, fingerprint, is_revert).await?;
    let history = load_history(conn, &changed_ids).await?;
    let gaps = rollback::filter_gaps(&activation, &changes, &history, &unrecorded);

    open_gaps(conn, &gaps).await?;
    store_replaced(conn, &changes, is_revert).await
}

/// The handlers that get another filter or return from retirement, unless a higher release set them.
async fn find_changes(
    conn: &mut PgConnection,
    handlers: &[HandlerRow],
    release: i64,
) -> sqlx::Result<Vec<FilterChange>> {
    let query = "\
         select handler, retired_at, before::text, after::text
           from (select h.id as handler, h.retired_at,
                        jsonb_build_array(h.sources, h.patterns, h.routing -> 'when') as before,
                        jsonb_build_array(w.sources, w.patterns, w.routing -> 'when') as after
                   from unnest($2::text[], $3::text[], $4::jsonb[], $5::jsonb[]) as w(name, sources, patterns, routing)
                   join hookgate.handlers h on h.name = w.name and h.release <= $1) compared
          where retired_at is not null or before <> after";
    sql!(query, release)
        .bind_column(handlers, |handler| handler.name.as_str())
        .bind_column(handlers, |handler| handler.from.as_str())
        .bind_column(handlers, |handler| Json(&handler.patterns))
        .bind_column(handlers, |handler| Json(&handler.routing))
        .all(conn)
        .await
}

/// Deletes and returns the former filters that are active again. They were restored by a release of
/// hookgate that kept no history.
async fn take_unrecorded_rollbacks(
    conn: &mut PgConnection,
    changed_ids: &[i32],
) -> sqlx::Result<Vec<FormerFilter>> {
    let query = "\
         delete from hookgate.config_revisions r using hookgate.handlers h
          where r.kind = 'filter' and h.id = r.handler and h.id <> all($1)
            and r.filter = jsonb_build_array(h.sources, h.patterns, h.routing -> 'when')
         returning r.handler, r.filter::text, r.ended_at, r.is_reverted";
    sql!(query, changed_ids).all(conn).await
}

async fn load_activation(
    conn: &mut PgConnection,
    fingerprint: &str,
    is_revert: bool,
) -> sqlx::Result<Activation> {
    let query = format!(
        "select now(), min(file_since) from hookgate.processes where {RUNNING} and fingerprint = $1"
    );
    let (now, running_since) = sql!(AssertSqlSafe(query), fingerprint).one(conn).await?;
    Ok(Activation {
        now,
        running_since,
        is_revert,
    })
}

async fn load_history(
    conn: &mut PgConnection,
    handler_ids: &[i32],
) -> sqlx::Result<Vec<FormerFilter>> {
    let query = "\
         select handler, filter::text, ended_at, is_reverted from hookgate.config_revisions
          where kind = 'filter' and handler = any($1)";
    sql!(query, handler_ids).all(conn).await
}

async fn open_gaps(conn: &mut PgConnection, gaps: &[FilterGap<'_>]) -> sqlx::Result<()> {
    let query = "\
         insert into hookgate.selection_gaps (handler, before, after, began_at, ended_at, runs)
         select handler, before::jsonb, after::jsonb, began_at, clock_timestamp(), runs
           from unnest($1::int[], $2::text[], $3::text[], $4::timestamptz[], $5::bool[])
                as gap(handler, before, after, began_at, runs)
          order by runs desc, began_at";
    sql!(query)
        .bind_column(gaps, |gap| gap.handler)
        .bind_column(gaps, |gap| gap.before)
        .bind_column(gaps, |gap| gap.after)
        .bind_column(gaps, |gap| gap.began_at)
        .bind_column(gaps, |gap| gap.runs_automatically)
        .run(conn)
        .await
}

/// Adds the replaced filters to the history, and deletes those that are active again or too old.
async fn store_replaced(
    conn: &mut PgConnection,
    changes: &[FilterChange],
    is_revert: bool,
) -> sqlx::Result<()> {
    let query = "\
         with changed as (
             select handler, before::jsonb, after::jsonb, retired_at
               from unnest($3::int[], $4::text[], $5::text[], $6::timestamptz[]) as c(handler, before, after, retired_at)
         ), stamped as (
             update hookgate.handlers set selected_at = now() where id in (select handler from changed)
         ), deleted as (
             delete from hookgate.config_revisions r using changed c
              where r.kind = 'filter' and r.handler = c.handler and (r.filter = c.after or r.ended_at < now() - $2::interval)
         )
         insert into hookgate.config_revisions (kind, handler, filter, ended_at, is_reverted, is_closed)
         select 'filter', handler, before, coalesce(retired_at, now()), $1, true from changed where before <> after";
    sql!(query, is_revert, MAX_HISTORY_AGE)
        .bind_column(changes, |change| change.handler)
        .bind_column(changes, |change| change.before.as_str())
        .bind_column(changes, |change| change.after.as_str())
        .bind_column(changes, |change| change.retired_at)
        .run(conn)
        .await
}

/// Records that a process has activated the file `fingerprint` again in a restored database. If that
/// process runs no handlers, the backup's filters apply until a worker does the same.
pub async fn record_reactivation(conn: &mut PgConnection, fingerprint: &str) -> sqlx::Result<()> {
    let query = "\
         update hookgate.configuration set put_back_at = now()
          where declared = $1 and (put_back_at > now() - interval '1 day') is not true";
    sql!(query, fingerprint).run(conn).await
}

/// Opens a gap since [`record_reactivation`] for each handler that this transaction has added or changed.
pub async fn open_gaps_after_restore(conn: &mut PgConnection) -> sqlx::Result<()> {
    let query = "\
         insert into hookgate.selection_gaps (handler, before, after, began_at, ended_at, runs)
         select h.id, active.filter, active.filter, c.put_back_at, clock_timestamp(), c.put_back_at > now() - $1::interval
           from hookgate.configuration c, hookgate.handlers h,
                lateral (select jsonb_build_array(h.sources, h.patterns, h.routing -> 'when') as filter) active
          where h.selected_at = now() and c.put_back_at > now() - $2::interval";
    sql!(query, MAX_RESTART_TIME, MAX_HISTORY_AGE)
        .run(conn)
        .await
}
