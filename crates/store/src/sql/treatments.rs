//! Queries for the table `treatments`, which knows the settings by which jobs have been ended without a run.
//!
//! A treatment that is given up (`rivals.rs`) was *rolled back* if its rival had been in use before it, or is of a lower
//! release. Then nobody may have wanted what it dropped.

use std::time::Duration;

use hookgate_base::states;
use sqlx::{AssertSqlSafe, PgConnection};
use uuid::Uuid;

use super::gaps::REMEMBERED;
use super::rivals::Rivals;
use super::sql;

pub(super) const TREATMENTS: Rivals = Rivals {
    table: "hookgate.treatments",
    subject: &["name", "aspect"],
    counts: "not is_ended",
};

states! {
    /// Which setting a treatment is.
    enum Aspect {
        /// A handler's order in force, with its own key and version.
        Order = "order",
        /// The script that a worker has for a handler.
        Script = "script",
        /// Where a process that receives a source finds keys and versions.
        Source = "source",
    }
}

/// A setting that can end a job without a run.
#[derive(Debug)]
pub struct Treatment {
    pub mark: i64,
    pub aspect: Aspect,
    pub name: String,
    /// Equal for treatments that drop the same events.
    pub setting: i64,
    pub script: Option<Uuid>,
    pub release: i64,
    /// For how long it may have been in use.
    pub age: Duration,
}

/// Notes the treatments of a process. Its row in `processes` has their marks already.
pub async fn note(conn: &mut PgConnection, treatments: &[Treatment]) -> sqlx::Result<()> {
    let query = "\
         with own as materialized (
             select *, clock_timestamp() - age * interval '1 second' as began_at
               from unnest($1::bigint[], $2::text[], $3::text[], $4::bigint[], $5::uuid[], $6::bigint[], $7::float8[])
                    as w(mark, aspect, name, setting, script, release, age)
         ), changed as materialized (
             select o.* from hookgate.treatments t join own o using (mark)
              where t.is_ended or t.release <> o.release order by mark for update of t
         ), resumed as (
             update hookgate.treatments t
                set began_at = case when t.is_ended then c.began_at else t.began_at end, release = c.release, is_ended = false
               from changed c where c.mark = t.mark
         )
         insert into hookgate.treatments (mark, aspect, name, setting, script, release, began_at)
         select mark, aspect, name, setting, script, release, began_at from own order by mark on conflict do nothing";
    sql!(query)
        .bind_column(treatments, |treatment| treatment.mark)
        .bind_column(treatments, |treatment| treatment.aspect.as_str())
        .bind_column(treatments, |treatment| treatment.name.as_str())
        .bind_column(treatments, |treatment| treatment.setting)
        .bind_column(treatments, |treatment| treatment.script)
        .bind_column(treatments, |treatment| treatment.release)
        .bind_column(treatments, |treatment| treatment.age.as_secs_f64())
        .run(&mut *conn)
        .await?;
    TREATMENTS.note(conn).await
}

/// Ends the treatments that are given up for those of a process, and opens a gap for each that was rolled back. Returns
/// whether there were any. It leaves out the scripts of the `handlers`, and the `sources`, whose settings in force are not
/// the process's own.
///
/// A gap has every delivery that is remembered, because a job may have waited for days before it was dropped.
pub async fn settle(
    conn: &mut PgConnection,
    process: Uuid,
    handlers: &[String],
    sources: &[String],
) -> sqlx::Result<bool> {
    let query = format!(
        "with given_up as materialized (
             select g.mark, g.aspect, g.name, g.began_at, g.setting <> e.setting as is_other, e.setting, e.began_at as next_at,
                    e.began_at < g.began_at as is_outlived, e.release < g.release as is_lowered
             {}
                and g.name <> all(case g.aspect when 'script' then $2::text[] when 'source' then $3::text[] else '{{}}' end)
                for update of g skip locked
         ), opened as (
             insert into hookgate.selection_gaps
                    (handler, before, after, began_at, ended_at, runs, aspect, dropped_since, scripts, sources)
             select h.id, x.nothing, x.nothing, now() - {REMEMBERED}, clock_timestamp(), false, u.aspect,
                    min(least(u.began_at, case when not u.is_outlived then k.left_at end)), k.scripts, array_agg(s.id)
               from given_up u
              cross join (select jsonb_build_array('', '[]'::jsonb, null) as nothing) x
              cross join lateral (select max(left_at) as left_at, array_remove(array_agg(script), null) as scripts
                                    from hookgate.treatments where (name, aspect, setting) = (u.name, u.aspect, u.setting)) k
               left join hookgate.sources s on u.aspect = 'source' and s.name = u.name
               join hookgate.handlers h
                 on case when u.aspect <> 'source' then h.name = u.name
                         else h.ordering = 'latest' and h.id in (select handler from hookgate.subscriptions where source = s.id) end
              where u.is_other
                and (u.is_outlived or u.is_lowered or k.left_at is not null
                     or exists (select from hookgate.setting_digests
                                 where kind = case u.aspect when 'source' then 'source' else 'handler' end
                                   and name = u.name and digest = first_digest))
              group by h.id, u.aspect, k.scripts, x.nothing
         )
         -- If a rollout that has failed is tried again, that is no rollback.
         update hookgate.treatments t
            set is_ended = true, has_rival = false,
                left_at = case when not u.is_other then t.left_at when not (u.is_outlived or u.is_lowered) then u.next_at end
           from given_up u where u.mark = t.mark",
        TREATMENTS.given_up("id = $1")
    );
    let are_any = sql!(AssertSqlSafe(query), process, handlers, sources)
        .affected(&mut *conn)
        .await?
        > 0;
    if are_any {
        TREATMENTS.note(conn).await?;
    }
    Ok(are_any)
}
