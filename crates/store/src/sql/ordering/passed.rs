//! Keeps the order of failed jobs that [let later jobs pass](crate::job::Transition::RetryAside).
//!
//! A later job overtakes such a job only straight after that job has failed once more. So if the application is fixed
//! while several of a lane's events wait, they still run in order. A job that has been overtaken follows its backoff if its
//! handler has `block_for`, and is otherwise dead.

use std::time::Duration;

use chrono::{DateTime, Utc};
use sqlx::PgConnection;

use crate::handler_state::MAX_PASSED_JOBS;
use crate::sql::queue::jobs::Job;
use crate::sql::{LaneKey, sql};

/// A claimed lane that may have such jobs.
#[derive(Debug)]
pub struct Passing {
    pub lane: LaneKey,
    /// An attempt before this time is too old to let a later job pass.
    pub tried_since: Option<DateTime<Utc>>,
    /// The handler's `block_for`, which is also how long a later job waits for a retry whose time the user has set.
    pub block_for: Option<Duration>,
}

/// Marks the failed jobs of these lanes as dead if a later job has passed them. They would otherwise run last, although
/// they are older. With `block_for`, the user has accepted that. The caller has locked the lanes.
pub async fn end_overtaken_jobs(conn: &mut PgConnection, lanes: &[Passing]) -> sqlx::Result<()> {
    let without_limit = lanes.iter().filter(|it| it.block_for.is_none());
    let lanes: Vec<LaneKey> = without_limit.map(|it| it.lane).collect();
    if lanes.is_empty() {
        return Ok(());
    }
    let query = "\
         with overtaken as (
             delete from hookgate.jobs
              where ctid = any(array(
                    select j.ctid
                      from unnest($1::bytea[]) as c(lane)
                     cross join lateral (
                           select ctid from hookgate.jobs
                            where lane = c.lane and lets_others_pass and state in ('ready', 'waiting')
                              and seq < greatest(
                                  (select max(seq) from hookgate.object_marks where lane = c.lane),
                                  (select done_seq from hookgate.lanes l
                                    where lane = c.lane
                                      -- A skipped event has written nothing, and may rely on this one to run.
                                      and (select outcome from hookgate.attempts a
                                            where (a.delivery, a.subscription, a.seq)
                                                  = (l.mark_delivery, l.subscription, l.mark_seq)
                                            order by a.attempt desc limit 1) is distinct from 'skipped'))
                           offset 0) j))
             returning *
         ), dead as (
             insert into hookgate.dead
                    (delivery, event, subscription, run, retention, lane, lane_label, seq, version, attempt, reason, error,
                     elements, object)
             select delivery, event, subscription, run, retention, lane,
                    (select label from hookgate.lanes l where l.lane = j.lane), seq, version, attempt, 'overtaken',
                    (select a.error from hookgate.attempts a
                      where (a.delivery, a.event, a.subscription, a.run, a.retention)
                            = (j.delivery, j.event, j.subscription, j.run, j.retention)
                      order by a.attempt desc limit 1),
                    elements, object
               from overtaken j
         )
         update hookgate.lanes l
            set pending = l.pending - (select count(*) from overtaken j where j.lane = l.lane),
                snoozed = greatest(0, l.snoozed - (select count(snoozed_until) from overtaken j where j.lane = l.lane))
          where l.lane = any(array(select lane from overtaken))";
    sql!(query, lanes.as_slice()).run(conn).await
}

/// Lets the failed jobs block their lanes for one more attempt, if a later job is due and their last one is too old. The
/// caller has locked the lanes.
pub async fn retry_before_later_jobs(
    conn: &mut PgConnection,
    lanes: &[Passing],
) -> sqlx::Result<()> {
    if lanes.is_empty() {
        return Ok(());
    }
    let query = "\
         update hookgate.jobs
            -- An extra attempt does not lengthen the backoff.
            set due = greatest(now(), coalesce(earliest_retry, due)), snoozed_until = null,
                failures = case when earliest_retry < due then greatest(failures - 1, 1) else failures end
          where ctid = any(array(
                select j.ctid
                  from unnest($1::bytea[], $2::timestamptz[], $3::float8[]) as c(lane, tried_since, max_wait)
                 cross join lateral (
                       select ctid, * from hookgate.jobs
                        where lane = c.lane and seq >= coalesce((select done_seq from hookgate.lanes where lane = c.lane), 0)
                        order by seq, run limit $4) j
                 where j.lets_others_pass and j.snoozed_until > now()
                   and (j.earliest_retry is not null or j.due <= now() + c.max_wait * interval '1 second')
                   and j.started_at < (select greatest(later.due, later.snoozed_until, c.tried_since) from hookgate.jobs later
                                        where later.lane = c.lane and later.seq > j.seq
                                          and greatest(later.due, later.snoozed_until) <= now()
                                        order by later.seq, later.run limit 1)))";
    sql!(query)
        .bind_column(lanes, |it| it.lane)
        .bind_column(lanes, |it| it.tried_since)
        .bind_column(lanes, |it| it.block_for.unwrap_or_default().as_secs_f64())
        .bind_value(MAX_PASSED_JOBS)
        .run(conn)
        .await
}

/// Counts the other failed jobs in this job's lane that no job has overtaken, up to [`MAX_PASSED_JOBS`].
pub async fn other_failing_jobs(conn: &mut PgConnection, job: &Job) -> sqlx::Result<i64> {
    let query = "\
         select count(*) filter (where failing_since is not null)
           from (select failing_since from hookgate.jobs
                  where lane = $1 and seq <> $2
                    and seq >= coalesce((select done_seq from hookgate.lanes where lane = $1), 0)
                  order by seq, run limit $3) j";
    sql!(query, job.lane, job.seq, MAX_PASSED_JOBS)
        .value(conn)
        .await
}
