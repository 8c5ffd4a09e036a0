//! Queries for the table `treatments`, which knows the orders and scripts that each handler had lately.
//!
//! A treatment is *given up* once no running process has it, while one has another for the same handler. It was *rolled
//! back* if that other one is older, or of a lower release. Then nobody may have wanted what it dropped.

use std::time::Duration;

use sqlx::{AssertSqlSafe, PgConnection};
use uuid::Uuid;

use super::gaps::REMEMBERED;
use super::processes::RUNNING;
use super::statement::sql;

/// What in a handler's settings can end a job without a run.
#[derive(Debug)]
pub(crate) struct Treatment<'a> {
    pub(crate) mark: i64,
    pub(crate) handler: &'a str,
    pub(crate) ordering: String,
    pub(crate) script: Option<Uuid>,
}

/// Notes the treatments that a process has had for the time `age`. Its row in `processes` has their marks already.
pub(crate) async fn note(
    conn: &mut PgConnection,
    treatments: &[Treatment<'_>],
    release: i64,
    age: Duration,
) -> sqlx::Result<()> {
    let query = format!(
        "insert into hookgate.treatments as t (began_at, release, mark, handler, ordering, script)
         select clock_timestamp() - $1 * interval '1 second', $2, *
           from unnest($3::bigint[], $4::text[], $5::text[], $6::uuid[]) order by 3
             on conflict (mark) do update
            set began_at = case when t.ended_at < now() - {REMEMBERED} then excluded.began_at else t.began_at end,
                release = excluded.release, ended_at = null
          where t.ended_at is not null or t.release < excluded.release"
    );
    sql!(AssertSqlSafe(query), age.as_secs_f64(), release)
        .bind_column(treatments, |treatment| treatment.mark)
        .bind_column(treatments, |treatment| treatment.handler)
        .bind_column(treatments, |treatment| treatment.ordering.as_str())
        .bind_column(treatments, |treatment| treatment.script)
        .run(conn)
        .await
}

/// SQL from `from` on: each treatment `g` that is given up, with each other one `e` and each process `p` that has that.
pub(super) fn given_up() -> String {
    format!(
        "from hookgate.treatments g
         join hookgate.treatments e on e.handler = g.handler and e.mark <> g.mark and e.ended_at is null
         join hookgate.processes p on {RUNNING} and e.mark = any(p.marks)
        where g.ended_at is null and not exists (select from hookgate.processes where {RUNNING} and g.mark = any(marks))"
    )
}

/// Whether [`settle`] has anything to do.
pub(crate) async fn are_given_up(conn: &mut PgConnection, process: Uuid, unsettled: &[String]) -> sqlx::Result<bool> {
    let query = format!("select exists (select {} and p.id = $1 and g.handler <> all($2))", given_up());
    sql!(AssertSqlSafe(query), process, unsettled).value(conn).await
}

/// Ends the treatments that are given up for those of a process, except for the handlers `unsettled`. Opens a gap for each
/// that was rolled back, and for all that came in between. The caller has locked the registry.
///
/// The gap has every delivery that is remembered, because a job may have waited for days before it was dropped.
pub(crate) async fn settle(conn: &mut PgConnection, process: Uuid, unsettled: &[String]) -> sqlx::Result<()> {
    let query = format!(
        "with given_up as materialized (
             select g.mark, g.handler, e.ordering, e.script, e.began_at,
                    e.began_at < g.began_at or e.release < g.release as is_rolled_back
             {} and p.id = $1 and g.handler <> all($2) for update of g skip locked
         ), undone as materialized (
             select t.mark, t.began_at, t.ordering <> u.ordering as is_reordered, u.handler, u.script
               from given_up u join hookgate.treatments t on t.handler = u.handler
              where u.is_rolled_back and (t.mark = u.mark or t.ended_at is not null and t.began_at > u.began_at)
         ), opened as (
             insert into hookgate.selection_gaps
                    (handler, before, after, began_at, ended_at, runs, dropped_since, reordered_since, script)
             select h.id, '[\"\", [], null]', '[\"\", [], null]', now() - {REMEMBERED}, clock_timestamp(), false,
                    min(u.began_at), min(u.began_at) filter (where u.is_reordered), u.script
               from undone u join hookgate.handlers h on h.name = u.handler group by h.id, u.script
         ), forgotten as (
             delete from hookgate.treatments
              where mark in (select mark from hookgate.treatments
                              where mark in (select mark from undone) or ended_at < now() - {REMEMBERED} for update skip locked)
         )
         update hookgate.treatments set ended_at = now() where mark in (select mark from given_up where not is_rolled_back)",
        given_up()
    );
    sql!(AssertSqlSafe(query), process, unsettled).run(conn).await
}
