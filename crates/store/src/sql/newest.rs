//! Orders a lane's jobs by event version. Picks the next job for handlers that only need the newest version, and sorts
//! the queue for handlers that process events in version order.
//!
//! A job is newer than another if its (version, `tie_place`, seq) is greater. If either job has no version, only `seq` is
//! compared, so the later arrival is newer. The caller must have locked the lanes, so that no job is added or removed
//! meanwhile.
//!
//! Both happen when a lane is claimed, so that one statement handles all events that have accumulated. On arrival, each
//! event would have to read its whole lane. Sorting reassigns `seq`, so all other code orders by `seq` alone.

use sqlx::{AssertSqlSafe, FromRow, PgConnection};

use super::bursts::WAITS;
use super::jobs::Job;
use super::notices::{KEYLESS, UNDECIDED, UNFINISHED, UNTOLD_TIE};
use super::{LaneKey, sql};
use crate::hashes::NO_KEY;

/// The next job of a lane.
#[derive(Debug, FromRow)]
pub struct Newest {
    #[sqlx(flatten)]
    pub job: Job,
    /// The number of seconds until the job is due.
    pub due_in: f64,
    /// Whether another job with the same version is queued or was already handled.
    pub is_tied: bool,
}

/// Returns each lane's next job, if any, and removes obsolete jobs, all in one statement.
///
/// A job is removed as `stale` if the lane has already processed a job that is at least as new. The lane's *mark*
/// identifies the newest job that it has processed. Once the newest queued job is due, the older queued jobs are
/// removed as `superseded`. Each removed job gets a row in `attempts` with that outcome.
///
/// A forced replay never supersedes other jobs, and is never stale or superseded itself. If a forced replay is due, it
/// runs before the newest job, so that the newest version is handled last.
pub async fn take(conn: &mut PgConnection, lanes: &[LaneKey]) -> sqlx::Result<Vec<Newest>> {
    let query = format!("\
         with every as materialized (
             select j.*, l.version as mark, {WAITS} as waits,
                    -- A job that awaits approval has no real due time, so report it as due in an hour.
                    case when j.state = 'held' then 3600
                         else extract(epoch from greatest(j.due, j.snoozed_until) - clock_timestamp()) end::float8 as due_in,
                    j.run = 0 and l.mark_seq is not null
                        and case when j.version is not null and l.version is not null
                                 then (j.version, j.seq) <= (l.version, l.mark_seq) or j.tie is not distinct from 'older'
                                 else j.seq <= l.mark_seq end as is_stale
               from unnest($1::bytea[]) as c(lane)
               join hookgate.lanes l on l.lane = c.lane
               join hookgate.jobs j on j.lane = l.lane
         ), queued as materialized (
             -- A job that waits on purpose replaces none yet, or an endless stream would never run.
             select * from every where not waits
         ), live as (
             -- A job without a version supersedes all earlier jobs. So find the last such job, and ignore the jobs
             -- before it.
             select q.*, max(q.seq) filter (where q.version is null) over (partition by q.lane) as since
               from queued q where q.run = 0 and not q.is_stale
         ), newest as (
             select distinct on (lane) * from live where since is null or seq >= since
              order by lane, version desc nulls last, coalesce(tie_place, 0) desc, seq desc
         ), forced as (
             select distinct on (lane) * from queued where run > 0 order by lane, due_in > 0, seq, run
         ), next as (
             select n.lane, n.delivery, n.event, n.subscription, n.run, n.version, n.due_in from newest n
              where not exists (select from forced f where f.lane = n.lane and (f.due_in <= 0 or f.due_in < n.due_in))
                 or n.due_in <= 0 and not exists (select from forced f where f.lane = n.lane and f.due_in <= 0)
              union all
             select f.lane, f.delivery, f.event, f.subscription, f.run, f.version, f.due_in from forced f
              where f.due_in <= 0
                 or not exists (select from newest n where n.lane = f.lane and (n.due_in <= 0 or n.due_in <= f.due_in))
         ), ended as (
             select q.delivery, q.event, q.subscription, q.run, case when q.is_stale then 'stale' else 'superseded' end as as_what,
                    coalesce(q.version = case when q.is_stale then q.mark else n.version end, false) and q.tie is null as is_tied
               from queued q left join next n on n.lane = q.lane
              where q.is_stale
                 or (q.run = 0 and n.run = 0 and n.due_in <= 0
                     and (q.delivery, q.event, q.subscription, q.run) <> (n.delivery, n.event, n.subscription, n.run))
         ), gone as (
             delete from hookgate.jobs j using ended e
              where (j.delivery, j.event, j.subscription, j.run) = (e.delivery, e.event, e.subscription, e.run)
             returning j.retention, j.delivery, j.event, j.subscription, j.run, j.attempt + 1 as attempt, j.seq, j.lane,
                       j.out_of_order, j.elements, e.as_what, e.is_tied, j.attempt > 0 and j.state <> 'held' as is_begun,
                       j.state = 'held' and (select why is not null from hookgate.holds
                                              where (delivery, event, subscription, run) = (j.delivery, j.event, j.subscription, j.run)
                                                and decision is null limit 1) as is_undecided
         ), told as (
             insert into hookgate.attempts
                    (retention, delivery, event, subscription, run, attempt, seq, outcome, started_at, ended_at,
                     out_of_order, elements, ambiguous)
             select retention, delivery, event, subscription, run, attempt, seq, as_what, clock_timestamp(),
                    clock_timestamp(), out_of_order, elements, is_tied
               from gone
                 on conflict do nothing
         ), untold as (
             insert into hookgate.notices (kind, about, detail)
             select distinct on (1, 2) case when is_undecided then '{UNDECIDED}' when l.is_keyless then '{KEYLESS}'
                                            when is_begun then '{UNFINISHED}' else '{UNTOLD_TIE}' end,
                    (select name from hookgate.handlers
                      where id = (select handler from hookgate.subscriptions where id = g.subscription)), delivery
               from gone g, lateral (select label = '{NO_KEY}' as is_keyless from hookgate.lanes where lane = g.lane offset 0) l
              where is_undecided or l.is_keyless or is_begun or is_tied and as_what = 'stale' and attempt = 1
                 on conflict (kind, about) do update set detail = excluded.detail, seen_at = excluded.seen_at
         ), counted as (
             update hookgate.lanes l set pending = l.pending - g.jobs
               from (select lane, count(*) as jobs from gone group by lane) g
              where l.lane = g.lane
         )
         select q.delivery, q.event, q.subscription, q.run, q.retention, q.lane, q.seq, q.elements, q.due, q.attempt, q.failures, q.rescues,
                q.snoozed_ms, q.out_of_order, q.ambiguous, q.version, q.tenant_key, q.due_in <= 0 as is_due,
                case when q.due_in > 0 then least(q.due_in, (select min(due_in) from every w where w.lane = q.lane and w.waits))
                     else q.due_in end as due_in,
                (extract(epoch from clock_timestamp() - q.failing_since) * 1000)::bigint as failing_ms,
                q.tie is null and (coalesce(q.version = q.mark, false)
                    or (select true from hookgate.dead d where d.lane = q.lane and d.version = q.version and d.run = 0 limit 1) is true
                    or exists (select from live t where t.lane = q.lane and t.version = q.version and t.seq <> q.seq)) as is_tied
           from next n
           join queued q on (q.delivery, q.event, q.subscription, q.run) = (n.delivery, n.event, n.subscription, n.run)");
    sql!(AssertSqlSafe(query), lanes).all(conn).await
}

/// The maximum number of jobs in a lane that are sorted at a time. Sorting is meant to fix the order of events that
/// arrive close together, so it need not cover a whole backlog.
pub(super) const SORTED: i64 = 500;

/// Reorders the jobs of these lanes by version. Those of an unsettled tie stay in order of arrival and are marked as
/// ambiguous. Only jobs that have a version and have never started are moved.
pub async fn sort(conn: &mut PgConnection, lanes: &[LaneKey]) -> sqlx::Result<()> {
    let query = "\
         with queued as materialized (
             -- The job with the n-th lowest version gets the lane's n-th lowest `seq`. That `seq` is looked up in an
             -- array, because a self-join would be planned as a slow nested loop.
             select q.*, (array_agg(q.seq) over (partition by q.lane order by q.seq
                              rows between unbounded preceding and unbounded following))
                         [row_number() over (partition by q.lane order by q.version, q.tie_place, q.seq)] as place,
                    q.tie is null and (count(*) over (partition by q.lane, q.version) > 1 or q.tie_place is not null
                                       or q.ambiguous or q.version in (l.version, b.version)) is true as is_tied,
                    (q.tie = 'older' or q.version < b.version and q.seq > b.seq) is true as is_overtaken
               from unnest($1::bytea[]) as c(lane)
               join hookgate.lanes l on l.lane = c.lane
              cross join lateral (
                    select max(version) as version, min(seq) as seq
                      from (select * from hookgate.jobs where lane = l.lane order by seq limit $2) j
                     where attempt > 0 and snoozed_until is null) b
              cross join lateral (
                    select j.delivery, j.event, j.subscription, j.run, j.lane, j.seq, j.version, j.ambiguous, j.tie, j.tie_place
                      from hookgate.jobs j
                     where j.lane = l.lane and j.run = 0 and j.attempt = 0 and j.state = 'ready' and j.version is not null
                     order by j.seq limit $2) q
         )
         update hookgate.jobs j set seq = w.place, ambiguous = w.is_tied,
                out_of_order = j.out_of_order or w.is_overtaken
           from queued w
          where (j.delivery, j.event, j.subscription, j.run) = (w.delivery, w.event, w.subscription, w.run)
            and (w.seq <> w.place or w.ambiguous <> w.is_tied or w.is_overtaken and not j.out_of_order)";
    sql!(query, lanes, SORTED).run(conn).await
}
