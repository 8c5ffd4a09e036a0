//! Queries for operators' commands on one lane. Each command first locks the lane's row, so that no other transaction
//! can claim, finish or add jobs in the lane meanwhile.

use sqlx::{FromRow, PgConnection};

use super::{JobKey, LaneKey};
use crate::job::Death;

/// The state of a lane whose row is locked.
#[derive(Debug, Clone, PartialEq, Eq, FromRow)]
pub(crate) struct LockedLane {
    pub(crate) state: String,
    pub(crate) pausing: bool,
    pub(crate) latest: bool,
}

impl LockedLane {
    /// Describes the lane's state for the audit trail.
    pub(crate) fn as_text(&self) -> String {
        let until = if self.pausing { ", paused after the running job" } else { "" };
        format!("{}{until}", self.state)
    }
}

/// Locks the lane. Returns `None` if there is no lane with this key.
pub(crate) async fn lock(conn: &mut PgConnection, lane: &LaneKey) -> sqlx::Result<Option<LockedLane>> {
    sqlx::query_as(
        "select l.state, l.pausing, s.ordering = 'latest' as latest
           from hookgate.lanes l join hookgate.subscriptions s on s.id = l.subscription
          where l.lane = $1 for no key update of l",
    )
    .bind(lane.as_slice())
    .fetch_optional(conn)
    .await
}

/// Pauses the lane, so that no worker claims it until it is resumed.
pub(crate) async fn pause(conn: &mut PgConnection, lane: &LaneKey) -> sqlx::Result<()> {
    sqlx::query("update hookgate.lanes set state = 'paused', touched_at = now() where lane = $1")
        .bind(lane.as_slice())
        .execute(conn)
        .await?;
    Ok(())
}

/// Sets whether the lane should be paused once its worker releases it. The running job is not interrupted.
pub(crate) async fn set_pausing(conn: &mut PgConnection, lane: &LaneKey, pausing: bool) -> sqlx::Result<()> {
    sqlx::query("update hookgate.lanes set pausing = $2 where lane = $1")
        .bind(lane.as_slice())
        .bind(pausing)
        .execute(conn)
        .await?;
    Ok(())
}

/// Resumes the lane. If the lane has pending jobs, a worker can claim it immediately.
pub(crate) async fn resume(conn: &mut PgConnection, lane: &LaneKey) -> sqlx::Result<()> {
    sqlx::query(
        "update hookgate.lanes
            set state = case when pending > 0 then 'ready' else 'idle' end, due = now(), touched_at = now()
          where lane = $1",
    )
    .bind(lane.as_slice())
    .execute(conn)
    .await?;
    Ok(())
}

/// Returns the lane's running job, or its next job if none is running. The flag says whether that job has failed
/// before.
pub(crate) async fn head(
    conn: &mut PgConnection,
    lane: &LaneKey,
    latest: bool,
) -> sqlx::Result<Option<(JobKey, bool)>> {
    let found: Option<(uuid::Uuid, i32, i32, i32, bool)> = sqlx::query_as(
        "select delivery, event, subscription, run, failing_since is not null from hookgate.jobs
          where lane = $1
          order by state <> 'running', coalesce(snoozed_until > clock_timestamp(), false),
                   case when $2 then version end desc nulls last, case when $2 then -seq else seq end, run
          limit 1",
    )
    .bind(lane.as_slice())
    .bind(latest)
    .fetch_optional(conn)
    .await?;
    Ok(found
        .map(|(delivery, event, subscription, run, failed)| (JobKey { delivery, event, subscription, run }, failed)))
}

/// Moves the lane's queued jobs to `dead` in one statement, and returns how many were moved. If `only` is set, moves
/// just that job. Running jobs are never moved. A later redrive restores the jobs' original positions in the lane.
pub(crate) async fn bury(
    conn: &mut PgConnection,
    lane: &LaneKey,
    only: Option<JobKey>,
    why: &str,
) -> sqlx::Result<i64> {
    sqlx::query_scalar(
        "with gone as (
             delete from hookgate.jobs
              where lane = $1 and state <> 'running'
                and ($2::uuid is null or (delivery, event, subscription, run) = ($2, $3, $4, $5))
             returning *
         ), buried as (
             insert into hookgate.dead
                    (delivery, event, subscription, run, retention, lane, lane_label, seq, version, attempt, reason, error,
                     elements)
             select g.delivery, g.event, g.subscription, g.run, g.retention, g.lane, l.label, g.seq, g.version, g.attempt,
                    $6, $7, g.elements
               from gone g join hookgate.lanes l using (lane)
              order by g.delivery, g.event, g.subscription, g.run
         ), counted as (
             update hookgate.lanes
                set pending = pending - (select count(*) from gone),
                    state = case when state = 'ready' and pending = (select count(*) from gone) then 'idle' else state end,
                    due = case when state = 'ready' then now() else due end
              where lane = $1
         )
         select count(*) from gone",
    )
    .bind(lane.as_slice())
    .bind(only.map(|key| key.delivery))
    .bind(only.map(|key| key.event))
    .bind(only.map(|key| key.subscription))
    .bind(only.map(|key| key.run))
    .bind(Death::Cancelled.as_str())
    .bind(why)
    .fetch_one(conn)
    .await
}
