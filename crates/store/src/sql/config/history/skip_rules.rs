//! Closes the skip rules that no running process uses any more.
//!
//! A *skip rule* is a setting that can end a job without running it: a script, an `order`, or the key
//! and version that the order compares. If such a rule is rolled back, the events that it skipped
//! may have been wanted, so a [gap](super::gaps) is opened to list them for an operator.

use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use super::{orphans_sql, refresh_conflicts};
use crate::rollback::{MAX_HISTORY_AGE, SkipRuleChange};
use crate::sql::sql;

#[derive(Debug, FromRow)]
struct Orphan {
    id: i64,
    successor_rule_hash: i64,
    #[sqlx(flatten)]
    change: SkipRuleChange,
}

/// Closes the orphaned skip rules whose successors this process uses, and opens gaps for those that
/// were rolled back. Returns whether it closed any.
///
/// Leaves out the scripts of `contested_handlers` and the rules of `contested_sources`, whose active
/// settings are not this process's own.
pub async fn close_orphans(
    conn: &mut PgConnection,
    process: Uuid,
    contested_handlers: &[String],
    contested_sources: &[String],
) -> sqlx::Result<bool> {
    let orphans = lock_orphans(conn, process, contested_handlers, contested_sources).await?;
    if orphans.is_empty() {
        return Ok(false);
    }

    open_gaps(conn, &orphans).await?;
    close(conn, &orphans).await?;
    refresh_conflicts(conn).await?;
    Ok(true)
}

async fn lock_orphans(
    conn: &mut PgConnection,
    process: Uuid,
    contested_handlers: &[String],
    contested_sources: &[String],
) -> sqlx::Result<Vec<Orphan>> {
    let query = format!(
        "select orphan.id, orphan.began_at, orphan.release, orphan.replaced_at,
                orphan.rule_hash = successor.rule_hash as skips_same_events,
                successor.rule_hash as successor_rule_hash,
                successor.began_at as successor_began_at,
                successor.release as successor_release,
                (select max(replaced_at) from hookgate.config_revisions
                  where (name, kind, rule_hash) = (successor.name, successor.kind, successor.rule_hash)) as successor_replaced_at,
                exists (select from hookgate.setting_digests
                         where kind = case orphan.kind when 'source' then 'source' else 'handler' end
                           and name = orphan.name and digest = first_digest) as successor_predates_history
         {orphans}
            and case orphan.kind when 'order' then true
                                 when 'script' then orphan.name <> all($2)
                                 when 'source' then orphan.name <> all($3) end
            for update of orphan skip locked",
        orphans = orphans_sql("id = $1")
    );
    sql!(
        AssertSqlSafe(query),
        process,
        contested_handlers,
        contested_sources
    )
    .all(conn)
    .await
}

/// Opens a gap for each handler that a rolled back rule applied to. The gap covers the whole history,
/// because a job may have waited for days before it was skipped.
async fn open_gaps(conn: &mut PgConnection, orphans: &[Orphan]) -> sqlx::Result<()> {
    let query = "\
         insert into hookgate.selection_gaps
                (handler, before, after, began_at, ended_at, runs, aspect, dropped_since, scripts, sources)
         select h.id, unused.filter, unused.filter, now() - $1::interval, clock_timestamp(), false, orphan.kind,
                min(given.rolled_back_since), successor.scripts, array_agg(s.id)
           from unnest($2::bigint[], $3::bigint[], $4::timestamptz[]) as given(id, successor_rule_hash, rolled_back_since)
           join hookgate.config_revisions orphan on orphan.id = given.id
          cross join (select jsonb_build_array('', '[]'::jsonb, null) as filter) unused
          cross join lateral (select array_remove(array_agg(script), null) as scripts from hookgate.config_revisions
                               where (name, kind, rule_hash) = (orphan.name, orphan.kind, given.successor_rule_hash)) successor
           left join hookgate.sources s on orphan.kind = 'source' and s.name = orphan.name
           join hookgate.handlers h
             on case when orphan.kind <> 'source' then h.name = orphan.name
                     else h.ordering = 'latest' and h.id in (select handler from hookgate.subscriptions where source = s.id) end
          where given.rolled_back_since is not null
          group by h.id, orphan.kind, successor.scripts, unused.filter";
    sql!(query, MAX_HISTORY_AGE)
        .bind_column(orphans, |orphan| orphan.id)
        .bind_column(orphans, |orphan| orphan.successor_rule_hash)
        .bind_column(orphans, |orphan| orphan.change.rolled_back_since())
        .run(conn)
        .await
}

async fn close(conn: &mut PgConnection, orphans: &[Orphan]) -> sqlx::Result<()> {
    let query = "\
         update hookgate.config_revisions r set is_closed = true, has_conflict = false, replaced_at = given.replaced_at
           from unnest($1::bigint[], $2::timestamptz[]) as given(id, replaced_at) where r.id = given.id";
    sql!(query)
        .bind_column(orphans, |orphan| orphan.id)
        .bind_column(orphans, |orphan| orphan.change.new_replaced_at())
        .run(conn)
        .await
}
