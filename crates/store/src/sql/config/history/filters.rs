//! Records changes to a handler's filter, which is its `from`, `events` and `when`.
//!
//! If a filter is narrowed and later widened again, the handler misses events in between. So each
//! replaced filter is kept as a revision, and later changes open [gaps](super::gaps) to scan.

use hookgate_base::late_work::Cause;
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
    if changes.is_empty() {
        return Ok(());
    }

    let activation = load_activation(conn, fingerprint, is_revert).await?;
    let changed_ids: Vec<i32> = changes.iter().map(|change| change.handler).collect();
    let history = load_history(conn, &changed_ids).await?;
    let gaps: Vec<_> = changes
        .iter()
        .flat_map(|change| rollback::filter_gaps(&activation, change, &history))
        .collect();

    open_gaps(conn, &gaps).await?;
    store_replaced(conn, &changes, is_revert).await
}

/// The handlers that get another filter or return, unless a higher release set them.
async fn find_changes(
    conn: &mut PgConnection,
    handlers: &[HandlerRow],
    release: i64,
) -> sqlx::Result<Vec<FilterChange>> {
    let query = "\
         select h.id as handler, h.selected_at, h.retired_at, h.replaced_at, f.before::text, f.after::text,
                array(select unnest(h.patterns) except select jsonb_array_elements_text(w.patterns)) as removed_types,
                not to_jsonb(h.patterns) @> w.patterns as adds_types,
                -- Nothing records the successes of a pull handler.
                coalesce((select accepted_types from hookgate.streaks where handler = h.name and succeeded_at is not null),
                         case when h.kind = 'pull' then '{}'::text[] end) as accepted_types
           from unnest($2::text[], $3::text[], $4::jsonb[], $5::jsonb[]) as w(name, sources, patterns, routing)
           join hookgate.handlers h on h.name = w.name and h.release <= $1,
                lateral (select jsonb_build_array(h.sources, h.patterns, h.routing -> 'when') as before,
                                jsonb_build_array(w.sources, w.patterns, w.routing -> 'when') as after) f
          where h.retired_at is not null or h.replaced_at is not null or f.before <> f.after";
    sql!(query, release)
        .bind_column(handlers, |handler| handler.name.as_str())
        .bind_column(handlers, |handler| handler.from.as_str())
        .bind_column(handlers, |handler| Json(&handler.patterns))
        .bind_column(handlers, |handler| Json(&handler.routing))
        .all(conn)
        .await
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
         insert into hookgate.selection_gaps (handler, before, after, began_at, ended_at, runs, is_correction)
         select handler, before::jsonb, after::jsonb, began_at, clock_timestamp(), runs, is_correction
           from unnest($1::int[], $2::text[], $3::text[], $4::timestamptz[], $5::bool[], $6::bool[])
                as gap(handler, before, after, began_at, runs, is_correction)
          order by runs desc, began_at";
    sql!(query)
        .bind_column(gaps, |gap| gap.handler)
        .bind_column(gaps, |gap| gap.before)
        .bind_column(gaps, |gap| gap.after)
        .bind_column(gaps, |gap| gap.began_at)
        .bind_column(gaps, |gap| gap.cause == Cause::Rollback)
        .bind_column(gaps, |gap| gap.cause == Cause::CorrectedFilter)
        .run(conn)
        .await
}

/// Adds the replaced filters to the history, and deletes those that are active again or too old. If a filter returns, the
/// events that it has excluded are not wanted after all, so they no longer count as missed.
async fn store_replaced(
    conn: &mut PgConnection,
    changes: &[FilterChange],
    is_revert: bool,
) -> sqlx::Result<()> {
    let query = "\
         with changed as (
             select handler, before::jsonb, after::jsonb, began_at, absent_since
               from unnest($3::int[], $4::text[], $5::text[], $6::timestamptz[], $7::timestamptz[])
                    as c(handler, before, after, began_at, absent_since)
         ), stamped as (
             update hookgate.handlers set selected_at = now() where id in (select handler from changed)
         ), deleted as (
             delete from hookgate.config_revisions r using changed c
              where r.kind = 'filter' and r.handler = c.handler and (r.filter = c.after or r.ended_at < now() - $2::interval)
             returning r.handler, r.began_at, r.ended_at, r.filter = c.after as has_returned
         ), unwanted as (
             update hookgate.missed_jobs m set closed_at = now() from deleted r
              where r.has_returned and m.handler = r.handler and m.received_at between r.began_at and r.ended_at
                and m.closed_at is null and m.event_type is null and not m.is_dropped
         )
         insert into hookgate.config_revisions (kind, handler, filter, began_at, ended_at, is_reverted, is_closed)
         select 'filter', handler, before, began_at, coalesce(absent_since, now()),
                $1 or handler in (select handler from deleted where has_returned), true
           from changed where before <> after";
    sql!(query, is_revert, MAX_HISTORY_AGE)
        .bind_column(changes, |change| change.handler)
        .bind_column(changes, |change| change.before.as_str())
        .bind_column(changes, |change| change.after.as_str())
        .bind_column(changes, |change| change.selected_at)
        .bind_column(changes, |change| change.replaced_at.or(change.retired_at))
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
