//! Orders a lane's jobs by event version. Picks the next job for handlers that only need the newest version, and sorts
//! the queue for handlers that process events in version order.
//!
//! A job is newer than another of the same object if its (version, `tie_place`, seq) is greater. A job without a version
//! is newer than those that arrived before it, and takes over their highest version. The caller must have locked the
//! lanes, so that no job is added or removed meanwhile.
//!
//! Both happen when a lane is claimed, so that one statement handles all events that have accumulated. On arrival, each
//! event would have to read its whole lane. Sorting reassigns `seq`, so all other code orders by `seq` alone.

#[cfg(test)]
mod tests;

use sqlx::{AssertSqlSafe, FromRow, PgConnection};

use super::debounce::IS_DELAYED;
use super::superseded;
use crate::hashes::NO_KEY;
use crate::object::{UNKNOWN, WHOLE_LANE};
use crate::sql::admin::notices::{UNDECIDED, UNFINISHED, UNRESOLVED_TIE};
use crate::sql::queue::jobs::Job;
use crate::sql::{LaneKey, sql};

/// The next job of a lane.
#[derive(Debug, FromRow)]
pub struct Newest {
    #[sqlx(flatten)]
    pub job: Job,
    /// The number of seconds until the job is due.
    pub due_in: f64,
    /// Whether the job can't be ordered against another of its object, which is queued or was already handled.
    pub is_ambiguous: bool,
}

/// How many due jobs at the front of a lane compete to run next. Each claim runs one job, so comparing a whole backlog of
/// different objects would take quadratic time.
const MAX_COMPETING: i64 = 100;

/// SQL for the jobs at the front of the lane `l`, and all later jobs of the same objects.
pub(crate) fn competing_jobs() -> String {
    let end = i64::MAX;
    format!(
        "select j.*
           from (select case when l.pending > {MAX_COMPETING} then (
                             select seq from hookgate.jobs
                              where lane = l.lane and state <> 'held' and greatest(due, snoozed_until) <= now()
                              order by seq offset {MAX_COMPETING} - 1 limit 1) end as last
                 offset 0) front
          cross join lateral (select array_agg(distinct object) as objects from hookgate.jobs
                               where lane = l.lane and seq <= front.last and object <> {UNKNOWN}) known
          cross join lateral (
                select ctid as job_at, * from hookgate.jobs
                 where lane = l.lane and object is not null
                   and seq <= coalesce(case when known.objects is null then front.last end, {end})
                   and (front.last is null or seq <= front.last or object = any(known.objects))
                offset 0) j"
    )
}

/// SQL condition: the event of the forced replay `j` is older than the watermark `m`. In a tie, its first run has decided that.
const IS_OLDER_REPLAY: &str = "
    j.version < m.version
    or j.version = m.version and j.seq <> m.seq
       and (select true from hookgate.attempts a
             where (a.delivery, a.event, a.subscription, a.run, a.retention) = (j.delivery, j.event, j.subscription, 0, j.retention)
               and (j.seq < m.seq or a.outcome in ('stale', 'superseded') and not a.ambiguous)
             limit 1)";

/// SQL condition: the job `j` is from a bulk replay that has already run the event of the watermark `m` again.
const FOLLOWS_REPLAYED_MARK: &str = "
    (select true
       from hookgate.replays own
       join hookgate.bulk_replays b
         on b.asked_by = own.asked_by and b.request ->> 'force' = 'true'
        and own.asked_at between b.asked_at and coalesce(b.ended_at, 'infinity')
      where own.run = j.run
        and (select max(a.ended_at) from hookgate.attempts a
              where (a.delivery, a.subscription, a.seq) = (m.delivery, j.subscription, m.seq)
                and a.run > 0 and a.outcome = 'ok') > b.asked_at
      limit 1)";

/// Returns each lane's next job, if any, and removes obsolete jobs, all in one statement.
///
/// The newest job of each object is a candidate, and the first candidate that is due runs. So an object whose job fails
/// does not hold up the others. When a job is chosen, the older jobs of its object are removed as `superseded`. A job is
/// removed as `stale` if it is not newer than its object's *watermark*, which is the newest job that was handled. Each removed
/// job gets a row in `attempts` with that outcome.
///
/// Some jobs are always candidates, and supersede nothing: forced replays, and those that are not
/// [replaceable](Job::is_replaceable). A forced replay runs first, so that the newest version is handled last. A bulk
/// replay goes by arrival, so it can reach an older event after the newest. Only then is a forced replay `stale`.
///
/// For the `overlapping` providers, a job is ambiguous if its lane has handled a higher version of any object.
pub async fn select_next(
    conn: &mut PgConnection,
    lanes: &[LaneKey],
    overlapping: &[&str],
) -> sqlx::Result<Vec<Newest>> {
    sql!(AssertSqlSafe(select_next_sql()), lanes, overlapping, NO_KEY)
        .all(conn)
        .await
}

/// The statement of [`select_next`]. It has these steps:
///
/// - `every` reads the competing jobs with their watermarks, and `queued` omits those that are deliberately delayed.
/// - `live` has the replaceable jobs that are not stale, and works out a version for those that have none.
/// - `candidate` keeps the newest of them for each object, and adds the jobs that can't be replaced.
/// - `next` picks one candidate for each lane, and `compared` compares every queued job with its lane's next job.
/// - `remembered` lists the jobs that the next job supersedes. `noted` stores that list, and whether it is out of order.
/// - `ended` lists the stale and superseded jobs, `gone` deletes them, and `told` adds their rows to `attempts`.
/// - `untold` leaves a notice for operators if a deleted job awaited a decision, had started, or became stale in an
///   unresolved tie.
/// - `counted` subtracts the deleted jobs from their lanes' counts.
///
/// Steps are combined with full joins, which give the same rows as left joins here. A left join would run as a nested
/// loop, and compare the jobs of each lane with those of all other lanes.
fn select_next_sql() -> String {
    let competing = competing_jobs();
    let remembered = superseded::remembered();

    format!("\
         with every as materialized (
             select j.*, l.lane_at, l.pending, m.version as mark, m.seq as mark_seq, m.lacks_version, r.is_replaceable, {IS_DELAYED} as waits,
                    f.is_older_replay, j.version < l.version and l.label <> $3 as is_behind_lane,
                    -- A job that awaits approval has no real due time, so report it as due in an hour.
                    case when j.state = 'held' then 3600
                         else extract(epoch from greatest(j.due, j.snoozed_until) - clock_timestamp()) end::float8 as due_in,
                    r.is_replaceable
                        and (not hookgate.is_newer(j.version, j.seq, m.version, m.seq, m.lacks_version)
                             or m.version is not null and j.tie is not distinct from 'older')
                        or case when f.is_older_replay and s.is_single then {FOLLOWS_REPLAYED_MARK} end is true as is_stale
               from unnest($1::bytea[]) as c(lane)
              cross join lateral (select ctid as lane_at, lane, pending, version, label from hookgate.lanes
                                   where lane = c.lane offset 0) l
              cross join lateral ({competing}) j
              cross join lateral (select j.object <> {UNKNOWN} and coalesce(cardinality(j.elements), 1) = 1) as s(is_single)
              cross join lateral (select j.run = 0 and s.is_single) as r(is_replaceable)
               left join lateral hookgate.mark_of(j.lane, j.object, j.subscription) m on true
              cross join lateral (select case when j.run > 0 then {IS_OLDER_REPLAY} end is true offset 0) as f(is_older_replay)
         ), queued as materialized (
             -- A job that waits on purpose replaces none yet, or an endless stream would never run.
             select * from every where not waits
         ), live as (
             select q.*,
                    coalesce(version, greatest(mark, max(coalesce(version, replaced_version)) over so_far)) as known_version,
                    count(*) filter (where version is null) over so_far as unversioned_so_far,
                    count(*) over so_far as jobs_so_far,
                    count(version) over (partition by lane, object, version) > 1 as shares_version
               from queued q
              where is_replaceable and not is_stale
             window so_far as (partition by lane, object order by seq)
         ), candidate as (
             (select distinct on (lane, object) * from live
               order by lane, object, known_version desc nulls last, unversioned_so_far desc, coalesce(tie_place, 0) desc, seq desc)
              union all
             select *, null, 0, 1, false from queued where not is_replaceable and not is_stale
         ), next as materialized (
             select distinct on (lane) *,
                    (is_older_replay or object <> {WHOLE_LANE}
                     and (version < mark or seq < mark_seq and (version is null or lacks_version))) is true as is_overtaken,
                    -- The loser of a tie must not become the mark because it arrived later.
                    case when is_older_replay and version = mark then least(seq, mark_seq - 1) else seq end as place,
                    case when version is null then known_version end as inherited_version
               from candidate
              order by lane, greatest(due_in, 0), run = 0, seq, run
         ), compared as materialized (
             select q.delivery, q.event, q.subscription, q.run, q.retention, q.lane, q.seq, q.version, q.attempt, q.failures,
                    q.superseded, q.tie, q.mark, q.is_stale, q.lane_at, n.version as next_version, q.job_at = n.job_at as is_next,
                    q.is_replaceable and n.is_replaceable and n.due_in <= 0 and q.object = n.object as has_next_object
               from queued q full join next n on n.lane = q.lane
         ), remembered as (
             {remembered}
         ), noted as (
             update hookgate.jobs j
                set seq = n.place, out_of_order = j.out_of_order or n.is_overtaken, replaced_version = n.inherited_version,
                    superseded = n.entries
               from (select * from next full join remembered using (lane) offset 0) n
              where j.ctid = n.job_at and n.due_in <= 0
                and (n.is_overtaken or n.inherited_version is not null
                     or ((n.lane, n.object) in (select lane, object from live where jobs_so_far > 1)) is true)
         ), ended as (
             select q.delivery, q.event, q.subscription, q.run, q.lane_at,
                    case when q.is_stale then 'stale' else 'superseded' end as as_what,
                    coalesce(q.version = case when q.is_stale then q.mark else q.next_version end, false)
                        and q.tie is null and q.run = 0 as is_tied
               from compared q
              where q.is_stale or q.has_next_object and not q.is_next
         ), gone as (
             delete from hookgate.jobs j using ended e
              where (j.delivery, j.event, j.subscription, j.run) = (e.delivery, e.event, e.subscription, e.run)
             returning j.retention, j.delivery, j.event, j.subscription, j.run, j.attempt + 1 as attempt, j.seq, j.lane,
                       j.out_of_order, j.elements, e.lane_at, e.as_what, e.is_tied, j.attempt > 0 and j.state <> 'held' as is_begun,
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
             select distinct on (1, 2) case when is_undecided then '{UNDECIDED}'
                                            when is_begun then '{UNFINISHED}' else '{UNRESOLVED_TIE}' end,
                    (select name from hookgate.handlers
                      where id = (select handler from hookgate.subscriptions where id = g.subscription)), delivery
               from gone g
              where is_undecided or is_begun or is_tied and as_what = 'stale' and attempt = 1
                 on conflict (kind, about) do update set detail = excluded.detail, seen_at = excluded.seen_at
         ), counted as (
             update hookgate.lanes l set pending = l.pending - g.jobs
               from (select lane_at, count(*) as jobs from gone group by lane_at) g
              where l.ctid = g.lane_at
         )
         select q.delivery, q.event, q.subscription, q.run, q.retention, q.lane, q.place as seq, q.elements, q.due,
                q.attempt, q.failures, q.rescues,
                q.snoozed_ms, q.out_of_order, q.ambiguous, q.object, q.version, q.tenant_key, q.due_in <= 0 as is_due,
                case when q.due_in <= 0 then q.due_in
                     -- The removal of stale jobs has brought others to the front.
                     when q.pending > {MAX_COMPETING} and q.lane in (select lane from gone) then 0
                     else least(q.due_in, (select min(due_in) from every w where w.lane = q.lane and w.waits)) end as due_in,
                (extract(epoch from clock_timestamp() - q.failing_since) * 1000)::bigint as failing_ms,
                (q.object <> {UNKNOWN} and (a.is_tied or a.is_unordered or a.may_be_stale) or a.overlaps_newer) is true as is_ambiguous
           from next q
          cross join lateral (
                select q.tie is null and not q.is_older_replay
                           and (q.version = q.mark and q.seq <> q.mark_seq or q.shares_version
                                or (select true from hookgate.dead d
                                     where d.lane = q.lane and coalesce(d.object, q.object) = q.object
                                       and d.version = q.version and d.run = 0 limit 1)) as is_tied,
                       -- The job or its predecessor has no version. A user's own key without any version goes by arrival.
                       q.is_replaceable and (q.object <> {WHOLE_LANE} or q.known_version is not null)
                           and (q.lacks_version or q.unversioned_so_far > 0 and (q.jobs_so_far > 1 or q.mark_seq is not null))
                           as is_unordered,
                       -- A job with several objects, or one of an earlier release, had this version or a higher one.
                       q.version <= (select version from hookgate.object_marks where lane = q.lane and object = {UNKNOWN})
                           as may_be_stale,
                       q.is_behind_lane and q.object <> {WHOLE_LANE} and not q.is_older_replay
                           and (select provider from hookgate.sources
                                 where id = (select source from hookgate.subscriptions where id = q.subscription)) = any($2)
                           as overlaps_newer) a")
}

/// The maximum number of jobs in a lane that are sorted at a time. Sorting is meant to fix the order of events that
/// arrive close together, so it need not cover a whole backlog.
pub(crate) const MAX_SORTED_JOBS: i64 = 500;

/// Reorders the jobs of these lanes by version. Jobs of one object in an unsettled tie stay in order of arrival and are
/// marked as ambiguous. Only jobs that have a version and have never started are moved.
pub async fn sort(conn: &mut PgConnection, lanes: &[LaneKey]) -> sqlx::Result<()> {
    let query = "\
         with queued as materialized (
             -- The job with the n-th lowest version gets the lane's n-th lowest `seq`. That `seq` is looked up in an
             -- array, because a self-join would be planned as a slow nested loop.
             select q.*, (array_agg(q.seq) over (partition by q.lane order by q.seq
                              rows between unbounded preceding and unbounded following))
                         [row_number() over (partition by q.lane order by q.version, coalesce(q.tie_place, 0), q.seq)] as place,
                    (q.tie is null and q.object <> $3
                     and (count(*) over (partition by q.lane, q.object, q.version) > 1 or q.tie_place is not null
                          or q.ambiguous or (q.object, q.version) = any(b.begun)
                          or q.version <= l.version
                             and q.version = (select version from hookgate.mark_of(q.lane, q.object, q.subscription))))
                        is true as is_tied,
                    (q.tie = 'older' or q.version < b.version and q.seq > b.seq) is true as is_overtaken
               from unnest($1::bytea[]) as c(lane)
               join hookgate.lanes l on l.lane = c.lane
              cross join lateral (
                    select max(version) as version, min(seq) as seq, array_agg((object, version)) as begun
                      from (select * from hookgate.jobs where lane = l.lane order by seq limit $2) j
                     where attempt > 0 and snoozed_until is null) b
              cross join lateral (
                    select j.delivery, j.event, j.subscription, j.run, j.lane, j.seq, j.object, j.version, j.ambiguous, j.tie, j.tie_place
                      from hookgate.jobs j
                     where j.lane = l.lane and j.run = 0 and j.attempt = 0 and j.state = 'ready' and j.version is not null
                     order by j.seq limit $2) q
         )
         update hookgate.jobs j set seq = w.place, ambiguous = w.is_tied,
                out_of_order = j.out_of_order or w.is_overtaken
           from queued w
          where (j.delivery, j.event, j.subscription, j.run) = (w.delivery, w.event, w.subscription, w.run)
            and (w.seq <> w.place or w.ambiguous <> w.is_tied or w.is_overtaken and not j.out_of_order)";
    sql!(query, lanes, MAX_SORTED_JOBS, UNKNOWN).run(conn).await
}
