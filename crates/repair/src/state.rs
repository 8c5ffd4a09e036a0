//! What operators see of repair, and what they can ask of it. Any process can do both, because all of it is rows.

use chrono::{DateTime, Utc};
use hookgate_base::states;
use hookgate_store::sql::sql;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::PgConnection;

use crate::sql::{gaps, missing, siblings};
use crate::webhooks::attribution::Uncertainty;

/// SQL for the time up to which the source of `repair_sources r` lacks no event, apart from those that are lost or
/// dismissed. It is null before the first comparison.
pub(crate) const COMPLETE_UP_TO: &str = "\
     case when r.compared_to is not null then least(r.compared_to,
         (select min(m.happened_at) - interval '1 second' from hookgate.missing_events m
           where m.source = r.source and m.gap is null),
         (select min(g.since) - interval '1 second' from hookgate.repair_gaps g
           where g.source = r.source and g.in_doubt and g.dismissed_at is null)) end";

states! {
    /// How far a comparison has come. It is `done` when each event that it found missing has arrived, is in a gap, or has
    /// a `problem` and is tried again later.
    enum PassState {
        Waiting = "waiting",
        Comparing = "comparing",
        Recovering = "recovering",
        Done = "done",
        Failed = "failed",
        Cancelled = "cancelled",
    }
}

states! {
    /// What can be wrong with a webhook endpoint at the provider.
    enum ProblemKind {
        /// The provider has no endpoint for the source.
        Gone = "gone",
        Disabled = "disabled",
        /// It has another URL than the source.
        Elsewhere = "elsewhere",
        /// It does not subscribe to events that a handler waits for.
        LacksEvents = "lacks_events",
        /// Something particular to the provider, such as an API version that differs.
        Remark = "remark",
    }
}

/// A problem with a source's webhook settings at the provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EndpointProblem {
    pub kind: ProblemKind,
    /// What is wrong.
    pub text: String,
    /// What to do about it.
    pub advice: String,
}

/// An operator's request for a comparison.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    pub source: &'a str,
    /// Without it, the comparison begins where a regular one would.
    pub since: Option<DateTime<Utc>>,
    pub until: Option<DateTime<Utc>>,
    /// Whether `since` may reach beyond the source's creation.
    pub before_source: bool,
    /// Whether to only note what is missing.
    pub is_plan: bool,
    pub actor: &'a str,
}

/// Queues a comparison, and returns its id. Returns `None` if the source has no repair.
pub async fn ask(conn: &mut PgConnection, request: Request<'_>) -> sqlx::Result<Option<i64>> {
    let query = "\
         with poked as (
             update hookgate.repair_sources r
                set due_at = least(r.due_at, now()), is_poked = true, failures = 0
               from hookgate.sources s where s.id = r.source and s.name = $1 and r.is_on
             returning r.source
         )
         insert into hookgate.repair_passes (source, cause, is_plan, asked_by, asked_since, asked_until, before_source)
         select source, 'command', $2, $3, $4, $5, $6 from poked
         returning id";
    let Request {
        source,
        since,
        until,
        before_source,
        is_plan,
        actor,
    } = request;
    sql!(query, source, is_plan, actor, since, until, before_source)
        .optional_value(conn)
        .await
}

/// Makes the comparison that was just asked for take the events of a gap instead. Returns `false` if its source has no such
/// gap, or if the gap's events are not known. Events that another source has move to a gap that says so.
pub async fn take_gap(conn: &mut PgConnection, pass: i64, gap: i64) -> sqlx::Result<bool> {
    const SHARED: &str = "another source of this gateway has received them; run them only if they were meant for both";
    let shared = siblings::received_elsewhere(conn, gap, SHARED).await?;
    let query = "\
         with pass as (
             update hookgate.repair_passes p
                set gap = g.id, since = g.since, until = g.until, listed = g.events,
                    state = case when p.is_plan then 'done' else 'recovering' end, ended_at = case when p.is_plan then now() end
               from hookgate.repair_gaps g where p.id = $1 and g.id = $2 and g.source = p.source and g.events is not null
             returning p.source, p.is_plan
         ), found as (
             insert into hookgate.repair_found (pass, key, event_id, event_type, happened_at, doubt)
             select $1, key, event_id, event_type, listed_at, case when key in (select unnest($3::bytea[])) then $4 end
               from pass, hookgate.missing_events where gap = $2
             returning key, doubt
         )
         select source, is_plan, array(select key from found where doubt is null) from pass";
    let taken: Option<(i32, bool, Vec<[u8; 16]>)> = sql!(query, pass, gap, &shared, SHARED)
        .optional(&mut *conn)
        .await?;
    if let Some((source, false, keys)) = &taken {
        missing::approve(conn, *source, keys).await?;
        if !shared.is_empty() {
            gaps::add_events(
                conn,
                *source,
                &shared,
                SHARED,
                Some(&Uncertainty {
                    why: SHARED.into(),
                    lasts: false,
                }),
            )
            .await?;
        }
        gaps::recount(conn, *source).await?;
    }
    Ok(taken.is_some())
}

/// Ends a comparison that an operator asked for. What it has found missing is still recovered. Returns `false` if it had
/// ended before.
pub async fn cancel(conn: &mut PgConnection, pass: i64) -> sqlx::Result<bool> {
    let query = "\
         update hookgate.repair_passes set state = 'cancelled', ended_at = now()
          where id = $1 and cause = 'command' and ended_at is null";
    Ok(sql!(query, pass).affected(conn).await? == 1)
}

/// Dismisses one of a source's gaps, or all of them. Returns the ids of those that were not dismissed before.
pub async fn dismiss(
    conn: &mut PgConnection,
    source: &str,
    gap: Option<i64>,
    actor: &str,
) -> sqlx::Result<Vec<i64>> {
    let query = "\
         with locked as (
             select r.source from hookgate.repair_sources r join hookgate.sources s on s.id = r.source
              where s.name = $1 for no key update of r
         )
         update hookgate.repair_gaps g set dismissed_at = now(), dismissed_by = $3 from locked
          where g.source = locked.source and g.id = coalesce($2, g.id) and g.dismissed_at is null
         returning g.id";
    sql!(query, source, gap, actor).values(conn).await
}
