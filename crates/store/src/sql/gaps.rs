//! Queries for the times in which a handler had another file's settings, and for the deliveries of such a time: the tables
//! `former_selections` and `selection_gaps`. What is found goes to `operations/sql/missed.rs`.

use chrono::{DateTime, TimeDelta, Utc};
use serde::Deserialize;
use serde_json::Value;
use sqlx::types::Json;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use super::config::processes::RUNNING;
use super::config::registry::HandlerRow;
use super::retention::partitions::first_id_at;
use super::search::like;
use super::search::scan::{self, Order, Range, takes};
use super::sql;

/// How long a former selection is remembered. A handler that gets its events back later was meant to miss them.
pub(super) const REMEMBERED: &str = "interval '7 days'";
/// A process that returns within this time was only restarting. Kubernetes waits up to five minutes between restarts:
/// <https://kubernetes.io/docs/concepts/workloads/pods/pod-lifecycle/#restart-policy>
const RESTARTING: &str = "interval '10 minutes'";
/// More than the id of a delivery that is not late can differ from the time of its recording.
const SLACK: TimeDelta = TimeDelta::minutes(1);

/// Remembers the selections that these handlers are about to replace, and opens a gap for each earlier one. The caller
/// has locked the registry, and declares the handlers next.
///
/// A gap's events run by themselves if a process with the file `fingerprint` has been running all the time, or if the
/// gap is the short wait of a process that was restarting. Otherwise only a person knows whether they were meant to be missed.
pub async fn note_changes(
    conn: &mut PgConnection,
    handlers: &[HandlerRow],
    (release, fingerprint): (i64, &str),
    is_taken_back: bool,
) -> sqlx::Result<()> {
    let query = format!(
        "with changed as materialized (
             select * from (select h.id, h.retired_at,
                                   jsonb_build_array(h.sources, h.patterns, h.routing -> 'when') as before,
                                   jsonb_build_array(w.sources, w.patterns, w.routing -> 'when') as after
                              from unnest($4::text[], $5::text[], $6::jsonb[], $7::jsonb[])
                                   as w(name, sources, patterns, routing)
                              join hookgate.handlers h on h.name = w.name and h.release <= $1) c
              where retired_at is not null or before <> after
         ), stamped as (
             update hookgate.handlers set selected_at = now() where id in (select id from changed)
         ), returned as (
             -- Only an earlier release puts a selection back and leaves its row here.
             delete from hookgate.former_selections f using hookgate.handlers h
              where h.id = f.handler and h.id not in (select id from changed)
                and f.selection = jsonb_build_array(h.sources, h.patterns, h.routing -> 'when')
             returning f.*
         ), opened as (
             insert into hookgate.selection_gaps (handler, before, after, began_at, ended_at, runs)
             select *
               from (select c.id, f.selection, c.after, f.ended_at as began_at, clock_timestamp(),
                            c.retired_at is null
                            and (f.is_taken_back and f.ended_at > now() - {RESTARTING}
                                 or exists (select from hookgate.processes
                                             where {RUNNING} and fingerprint = $2 and file_since < f.ended_at)) as runs
                       from changed c join hookgate.former_selections f on f.handler = c.id
                      union all
                     select id, before, after, retired_at, clock_timestamp(), false from changed
                      union all
                     select handler, selection, selection, ended_at, clock_timestamp(), false from returned
                      union all
                     -- The file has waited for its turn since its process began, whether or not it was in force before.
                     select c.id, c.after, c.after, p.since, clock_timestamp(), p.since > now() - {RESTARTING}
                       from changed c, (select greatest(min(file_since), now() - {REMEMBERED} + interval '1 minute') as since
                                          from hookgate.processes where {RUNNING} and fingerprint = $2 having count(*) > 0) p
                      where $3 and not exists (select from hookgate.former_selections f
                                                where f.handler = c.id and f.selection = c.after and f.ended_at > p.since)) g
              where runs or began_at > now() - {REMEMBERED}
              order by runs desc, began_at
         ), forgotten as (
             delete from hookgate.former_selections f using changed c
              where f.handler = c.id and (f.selection = c.after or f.ended_at < now() - {REMEMBERED})
         )
         insert into hookgate.former_selections (handler, selection, ended_at, is_taken_back)
         select id, before, coalesce(retired_at, now()), $3 from changed where before <> after"
    );
    sql!(AssertSqlSafe(query), release, fingerprint, is_taken_back)
        .bind_column(handlers, |handler| handler.name.as_str())
        .bind_column(handlers, |handler| handler.from.as_str())
        .bind_column(handlers, |handler| Json(&handler.patterns))
        .bind_column(handlers, |handler| Json(&handler.routing))
        .run(conn)
        .await
}

/// Notes that a process has put the file `fingerprint` back into a restored database. If it runs no handlers, it records
/// by the backup's until a worker comes.
pub async fn note_put_back(conn: &mut PgConnection, fingerprint: &str) -> sqlx::Result<()> {
    let query = "\
         update hookgate.configuration set put_back_at = now()
          where declared = $1 and (put_back_at > now() - interval '1 day') is not true";
    sql!(query, fingerprint).run(conn).await
}

/// Opens a gap for each handler that this transaction has added or changed, if its file was put back earlier.
pub async fn note_restored(conn: &mut PgConnection) -> sqlx::Result<()> {
    let query = format!(
        "insert into hookgate.selection_gaps (handler, before, after, began_at, ended_at, runs)
         select h.id, s.selection, s.selection, c.put_back_at, clock_timestamp(), c.put_back_at > now() - {RESTARTING}
           from hookgate.configuration c, hookgate.handlers h,
                lateral (select jsonb_build_array(h.sources, h.patterns, h.routing -> 'when') as selection) s
          where h.selected_at = now() and c.put_back_at > now() - {REMEMBERED}"
    );
    sql!(AssertSqlSafe(query)).run(conn).await
}

/// Which events a handler takes.
#[derive(Debug, Clone, Deserialize)]
pub struct Selection {
    pub from: String,
    pub events: Vec<String>,
    pub when: Option<Value>,
}

/// The time in which some deliveries were recorded. It must not move while it is searched.
#[derive(Debug, Clone, Copy, FromRow)]
pub struct Period {
    pub(super) began_at: DateTime<Utc>,
    pub(super) ended_at: DateTime<Utc>,
}

impl Period {
    /// Up to `limit` deliveries after `cursor` that may have been recorded in it, and the next cursor unless they are the last.
    pub(super) async fn next(
        self,
        conn: &mut PgConnection,
        cursor: Uuid,
        limit: i64,
    ) -> sqlx::Result<(Vec<Uuid>, Option<Uuid>)> {
        let first = first_id_at(self.began_at - SLACK);
        let last = first_id_at(self.ended_at + SLACK);
        if cursor < first {
            let query = "\
                 select delivery from hookgate.late_deliveries
                  where recorded_at between $1 and $2 and delivery > $3 and delivery <= $4 order by delivery limit $5";
            let late: Vec<Uuid> = sql!(query, self.began_at, self.ended_at, cursor, first, limit)
                .values(conn)
                .await?;
            let cursor = late
                .last()
                .copied()
                .filter(|_| late.len() as i64 == limit)
                .unwrap_or(first);
            return Ok((late, Some(cursor)));
        }
        let end = scan::nth(
            conn,
            Range {
                after: cursor,
                last,
            },
            Order::OldestFirst,
            limit,
        )
        .await?;
        let query = "select id from hookgate.deliveries where id > $1 and id <= $2";
        Ok((
            sql!(query, cursor, end.unwrap_or(last))
                .values(conn)
                .await?,
            end,
        ))
    }
}

/// A time in which a handler had neither the selection `before` nor `after`.
#[derive(Debug, Clone, FromRow)]
pub struct Gap {
    pub id: i64,
    pub handler_id: i32,
    pub handler: String,
    pub before: Json<Selection>,
    pub after: Json<Selection>,
    #[sqlx(flatten)]
    period: Period,
    pub runs: bool,
    /// Whether the stored types say nothing, because they are read again.
    #[sqlx(default)]
    pub doubts_types: bool,
    /// Set if the search is only for what other [`super::treatments`] have dropped.
    #[sqlx(default)]
    pub aspect: Option<String>,
    cursor: Uuid,
}

/// Locks the oldest gap that no other gateway is searching. Those come first whose events may run. One for a script
/// waits for the attempts that may still run the other script.
pub async fn lock_gap(conn: &mut PgConnection) -> sqlx::Result<Option<Gap>> {
    let query = "\
         select id, handler as handler_id, (select name from hookgate.handlers where id = g.handler) as handler,
                before, after, began_at, ended_at, runs, aspect, cursor
           from hookgate.selection_gaps g
          where case when aspect = 'script' and cursor = $1
                     then (select true from hookgate.jobs j join hookgate.subscriptions u on u.id = j.subscription
                            where u.handler = g.handler and j.state = 'running' and j.started_at < g.ended_at limit 1) end is null
          order by aspect is not null, id limit 1 for update skip locked";
    sql!(query, Uuid::nil()).optional(conn).await
}

/// A gap that is not stored, for each handler of a source, with the selection that the handler has now. It leaves
/// out the time before a handler existed.
pub async fn gaps_at(
    conn: &mut PgConnection,
    source: &str,
    period: Period,
    runs: bool,
) -> sqlx::Result<Vec<Gap>> {
    let query = "\
         select 0::bigint as id, h.id as handler_id, h.name as handler, x.selection as before, x.selection as after,
                greatest($2, case when not exists (select from hookgate.former_selections f where f.handler = h.id)
                                  then h.selected_at end) as began_at,
                $3 as ended_at, $4 as runs, true as doubts_types, $5 as cursor
           from hookgate.subscriptions u join hookgate.handlers h on h.id = u.handler,
                lateral (select jsonb_build_array(h.sources, h.patterns, h.routing -> 'when') as selection) x
          where u.active and u.source = (select id from hookgate.sources where name = $1) order by h.id";
    sql!(
        query,
        source,
        period.began_at,
        period.ended_at,
        runs,
        Uuid::nil()
    )
    .all(conn)
    .await
}

/// Up to `limit` further deliveries that may have been recorded in a gap, and the next cursor unless they are the last.
pub async fn next(
    conn: &mut PgConnection,
    gap: &Gap,
    limit: i64,
) -> sqlx::Result<(Vec<Uuid>, Option<Uuid>)> {
    gap.period.next(conn, gap.cursor, limit).await
}

/// Moves a gap's cursor. Without one, the gap goes.
pub async fn advance(conn: &mut PgConnection, gap: &Gap, cursor: Option<Uuid>) -> sqlx::Result<()> {
    match cursor {
        Some(id) => {
            sql!(
                "update hookgate.selection_gaps set cursor = $2 where id = $1",
                gap.id,
                id
            )
            .run(conn)
            .await
        }
        None => {
            // A dismissed event is remembered for as long as a gap can find it again.
            let query = format!(
                "with searched as (delete from hookgate.selection_gaps where id = $1)
                 delete from hookgate.missed_jobs where closed_at < now() - {REMEMBERED}"
            );
            sql!(AssertSqlSafe(query), gap.id).run(conn).await
        }
    }
}

/// A delivery that may have missed a gap's handler.
#[derive(Debug, Clone, FromRow)]
pub struct Candidate {
    pub id: Uuid,
    pub received_at: DateTime<Utc>,
    /// The name of its source, or of that source's template.
    pub declared: String,
    /// Whether the handler gets that source's events now.
    pub is_subscribed: bool,
    /// Whether it is a command, has a conflict, or went to a handler that may have stood in for this one, or in part to
    /// this one.
    pub is_doubtful: bool,
}

/// Those of these deliveries that were recorded in a gap, and have an event of a type that both selections take. A
/// delivery that is parked as a conflict is left to its own finding.
pub async fn candidates(
    conn: &mut PgConnection,
    gap: &Gap,
    ids: &[Uuid],
) -> sqlx::Result<Vec<Candidate>> {
    let went_to = |handler: &str| {
        format!(
            "exists (select from (select subscription from hookgate.jobs where delivery = d.id
                                   union all
                                  select subscription from hookgate.attempts where retention = d.retention and delivery = d.id) x
                       join hookgate.handlers h on h.id = (select handler from hookgate.subscriptions where id = x.subscription)
                      where {handler})"
        )
    };
    let has_type = |patterns| {
        format!(
            "exists (select from unnest({patterns}::text[]) as p(type) where {})",
            takes("p.type")
        )
    };
    let query = format!(
        "select d.id, d.received_at, t.name as declared, u.active as is_subscribed,
                t.provider = 'api' or d.conflict_with is not null or {} or d.events > 1 and {} as is_doubtful
           from hookgate.deliveries d
           join hookgate.sources t on t.id = (select coalesce(template, id) from hookgate.sources where id = d.source)
           join hookgate.subscriptions u on u.source = t.id and u.handler = $2
          where d.id = any($1) and d.recorded_at between $3 and $4 and d.erased_at is null and d.restored_at is null
            and {} and {} and (d.events > 1 or not {}) and (d.conflict_with is null or d.events > 1 or {})",
        // A younger handler may be this one under a new name, and so may one that no worker has any more. One that has
        // missed the delivery too did not stand in.
        went_to(
            "h.id <> $2
             and (h.selected_at >= $3 or not $7 and h.id > $2
                  or not exists (select from hookgate.workers w
                                  where h.name = any(w.handlers) and w.heartbeat_at > now() - interval '20 seconds'))
             and not exists (select from hookgate.missed_jobs m where m.delivery = d.id and m.handler = h.id)"
        ),
        // A batch may be sent as a whole.
        went_to("h.id = $2"),
        has_type("$5"),
        has_type("$6"),
        went_to("h.id = $2"),
        went_to("true")
    );
    let [before, after] = [&gap.before, &gap.after].map(|it| match gap.doubts_types {
        true => vec![like("*")],
        false => it.events.iter().map(|one| like(one)).collect(),
    });
    let Period { began_at, ended_at } = gap.period;
    sql!(
        AssertSqlSafe(query),
        ids,
        gap.handler_id,
        began_at,
        ended_at,
        before,
        after,
        gap.runs
    )
    .all(conn)
    .await
}

/// The handlers whose gaps have waited for their search for more than a minute.
pub async fn unsearched(conn: &mut PgConnection) -> sqlx::Result<Vec<String>> {
    let query = "\
         select distinct h.name from hookgate.selection_gaps g join hookgate.handlers h on h.id = g.handler
          where g.ended_at < now() - interval '1 minute' order by 1";
    sql!(query).values(conn).await
}
