-- Summary for pg_stat_activity: delete from hookgate.jobs, insert into hookgate.attempts, update hookgate.lanes.
--
-- job_updates.rs binds `updates`, a JSON array with one object for each claim. file.rs explains the syntax.
--
-- step               one row for each update: locks its lane, job and next job, and leaves it out if its claim was lost
-- dead_jobs          copies dead jobs to the table `dead`
-- requeued_jobs      updates jobs that stay in the queue, for example for a retry
-- started_jobs       starts each lane's next job
-- payloads           reads the small payloads of the started jobs
-- updated_lanes      updates the lanes, and ends the claim on each lane whose next job does not start
-- raised_watermarks  remembers the newest handled event of each object
-- woken_jobs         wakes each lane's snoozed jobs
-- logged_attempts    records the attempts
-- deleted_jobs       deletes jobs that are done or dead
--
-- An optional section is sent only if the batch needs it. The success of an object's only job needs just the last:
--
-- has_failures   A job is dead, or stays in the queue.
-- starts_jobs    An update has a next job.
-- logs_attempts  The attempts are to be recorded.
--
-- A job's `seq` is its position in its lane. Its `object` is 0 if it is about the lane's one object or record, whose
-- watermark is in the lane's row. A negative `object` is one of several in the lane, and has its own watermark
-- (object.rs). With `by_object`, it is a part of the lane's record, and is compared with no other part.
with step as materialized (
    -- Rows are looked up by key in locking lateral subqueries, and then updated by `ctid`. While the tables are nearly
    -- empty, a plain join would be planned as a scan of all jobs. Postgres would keep using that cached plan even with
    -- 100,000 jobs.
    select s.*,
           l.ctid as lane_at, l.pending, l.pausing, l.snoozed, l.done_seq, l.version as lane_version,
           l.raises and (s.by_object and j.object < 0) is not true as raises,
           j.ctid as job_at, j.retention, j.home, j.seq, j.version as job_version, j.attempt, j.elements, j.ambiguous,
           j.out_of_order, j.started_at as job_started_at, j.object, j.replaced_version,
           \if :starts_jobs
           next_job.ctid as next_at
           \else
           null::tid as next_at
           \endif
      from json_to_recordset(:updates::json) as s(
               -- The step's index in the batch, the claim's token, and the claimed lane. All delays are in milliseconds.
               n int, worker uuid, claim bigint, lane bytea,
               -- The job that was running, if any.
               delivery uuid, event int, subscription int, run int,
               -- Whether the job leaves the queue, because it is done or dead.
               leaves bool, dead_reason text, dead_error text,
               -- If the job stays queued: its new state, the increments of its counters, and its delay. `starts_timer`
               -- starts the `give_up_after` timer without counting a failure. `outside` moves the job out of its lane.
               -- With `keeps_order`, later jobs wait for a snoozed job.
               state text, attempts int, failures int, starts_timer bool, rescues int, wait float8, outside bool,
               snooze float8, keeps_order bool, lets_others_pass bool,
               -- If the attempt failed: why, and the time after which the job may be retried early.
               cause jsonb, earliest_retry float8,
               -- The attempt's row.
               outcome text, started_at timestamptz, status smallint, error text, called bool, script uuid, sent uuid,
               output text, ended_by_signal bool,
               -- When the lane is due again, if its claim ends. Without `lane_wait`, the lane keeps its position. With
               -- `unless_more`, the lane does not wait if it has another job.
               lane_wait float8, halts bool, unless_more bool, by_object bool,
               -- The finished job's version and its `seq`, which is called `mark` here. With `must_raise`, the step is
               -- applied only if that job is newer than every job of its object that the lane has handled.
               version bigint, mark bigint, must_raise bool,
               -- The job to start next, whether it must be the lane's first, and whether another job has its version.
               next_delivery uuid, next_event int, next_run int, next_first bool, next_tied bool,
               -- The size limit for the next job's payload, in bytes.
               next_largest int)

      -- The claimed lane.
      left join lateral (
               select l.ctid, l.pending, l.tenant_key, l.pausing, l.snoozed, l.done_seq, l.version,
                      -- `raises` is true if the finished job is newer than every job that the lane has handled.
                      s.mark is not null and hookgate.is_newer(s.version, s.mark, l.version, l.mark_seq, l.lacks_version) as raises
                 from hookgate.lanes l
                where l.lane = s.lane
                  -- The fence: the claim's token must still match. `is not distinct from` keeps the planner from using
                  -- the index on `worker`. That index can be slow: while an old snapshot prevents cleanup, it has an
                  -- entry for every claim that the worker ever made.
                  and (l.worker, l.claim) is not distinct from (s.worker, s.claim)
                  -- Leave out a lane that changed after this statement took its snapshot. The change may have requeued
                  -- an earlier job, which this statement can't see. The caller then tries the step again.
                  and l.xmin = (select seen.xmin from hookgate.lanes seen where seen.lane = s.lane)
                  for no key update skip locked) l on true

      -- The job that was running.
      left join lateral (
               select j.ctid, j.retention, j.home, j.seq, j.version, j.attempt, j.elements, j.ambiguous, j.out_of_order,
                      j.started_at, j.object, j.replaced_version
                 from hookgate.jobs j
                where (j.delivery, j.event, j.subscription, j.run) = (s.delivery, s.event, s.subscription, s.run)
                  -- The job must still be running. If it is not, an earlier try of this step has already committed, and
                  -- the worker is retrying because it got no confirmation.
                  and j.state = 'running'
                  -- The fence of a job outside lanes. A job in a lane is protected by the fence of its lane.
                  and (s.lane is not null or (j.worker, j.claim) is not distinct from (s.worker, s.claim))
                  and (s.lane is null or l.ctid is not null)
                  for update) j on true

      \if :starts_jobs
      -- The job to start, if it still may.
      left join lateral (
               select next_job.ctid
                 from hookgate.jobs next_job
                where (next_job.delivery, next_job.event, next_job.subscription, next_job.run)
                      = (s.next_delivery, s.next_event, s.subscription, s.next_run)
                  and next_job.state <> 'running'
                  -- An operator may have paused the lane or its handler since the claim was made.
                  and not l.pausing and not (select paused from hookgate.routes where id = s.subscription)
                  and hookgate.is_paused(l.tenant_key) is not true
                  -- Don't start the job if an earlier job was redriven, replayed or woken from a snooze after the lane
                  -- was claimed. This check reads only the lane's first job. NOT EXISTS would be planned as a scan of
                  -- the whole lane.
                  and (s.next_first is not true or not coalesce(
                       (select (before.seq, before.run) < (next_job.seq, next_job.run)
                          from hookgate.jobs before
                         where before.lane = next_job.lane and before.state <> 'running'
                           and (before.snoozed_until is null or before.snoozed_until <= clock_timestamp()
                                or s.leaves and not before.lets_others_pass)
                         order by before.seq, before.run
                         limit 1), false))
                  for no key update) next_job on true
      \endif

     -- Keep the update only if its job and its lane are locked, and if it passes the check for `must_raise`.
     where (s.delivery is null or j.ctid is not null)
       and (s.lane is null or l.ctid is not null)
       and case when s.must_raise is not true then true
                when j.object < 0 then hookgate.passes_mark(s.lane, j.object, s.subscription, s.version, s.mark)
                else l.raises end
),

\if :has_failures
dead_jobs as (
    insert into hookgate.dead
           (delivery, event, subscription, run, retention, lane, lane_label, seq, version, attempt, reason, error, elements, object)
    select delivery, event, subscription, run, retention, coalesce(lane, home),
           (select label from hookgate.lanes l where l.lane = coalesce(s.lane, s.home)),
           seq, job_version, attempt, dead_reason, dead_error, elements, object
      from step s
     where dead_reason is not null
),

requeued_jobs as (
    update hookgate.jobs j
       set state = s.state,
           worker = null,
           claim = null,
           attempt = j.attempt + coalesce(s.attempts, 0),
           failures = j.failures + coalesce(s.failures, 0),
           -- Notes that the first attempt had today's kind of downstream key (requests/receipts/origins.rs). That is
           -- unknown for a lost attempt, which another worker made.
           began_by_origin = j.began_by_origin or (j.run = 0 and j.attempt = 1 and s.outcome <> 'lost') is true,
           rescues = j.rescues + coalesce(s.rescues, 0),
           -- A failure moves a job from the queue of first attempts (0) to that of retries (1).
           class = case when s.failures > 0 then greatest(j.class, 1::smallint) else j.class end,
           failing_since = case when s.failures > 0 or s.starts_timer then coalesce(j.failing_since, clock_timestamp())
                                else j.failing_since end,
           due = case when s.wait is null then j.due else clock_timestamp() + s.wait * interval '1 millisecond' end,
           cause = coalesce(s.cause, j.cause),
           failed_at = case when s.cause is null then j.failed_at else clock_timestamp() end,
           unreachable_since = case when s.cause is null then j.unreachable_since
                                    when (s.cause ->> 'is_unreachable')::bool
                                    then coalesce(j.unreachable_since, clock_timestamp()) end,
           earliest_retry = clock_timestamp() + s.earliest_retry * interval '1 millisecond',
           lane = case when s.outside then null else j.lane end,
           -- A job that leaves its lane remembers that lane as its `home`.
           home = case when s.outside then j.lane else j.home end,
           out_of_order = j.out_of_order or s.outside is true,
           snoozed_ms = j.snoozed_ms + coalesce(s.snooze, 0)::bigint,
           lets_others_pass = s.lets_others_pass is true,
           snoozed_until = clock_timestamp()
                           + case when s.lets_others_pass then s.wait when s.keeps_order is not true then s.snooze end
                             * interval '1 millisecond'
      from step s
     where j.ctid = s.job_at and not s.leaves
),
\endif

\if :starts_jobs
started_jobs as (
    update hookgate.jobs j
       set state = 'running',
           attempt = j.attempt + 1,
           started_at = clock_timestamp(),
           -- The unused part of a snooze does not count towards the job's limit.
           snoozed_ms = j.snoozed_ms
                        - greatest(0, coalesce(extract(epoch from j.snoozed_until - clock_timestamp()), 0) * 1000)::bigint,
           snoozed_until = null,
           -- The job is out of order if the lane has already finished a job that arrived later or has a higher version.
           -- With `order = "latest"`, arrival order counts only for jobs without a version, and the lane's other jobs
           -- count only if the ordering key is the object. `newest.rs` compares the jobs of other objects.
           out_of_order = j.out_of_order or case
               when s.by_object and j.object < 0 then
                    hookgate.is_outdated_part(j.lane, j.object, j.subscription, j.version, j.seq)
                    or s.object = j.object and s.version > j.version
               else (s.next_first or j.object = 0)
                    and (s.done_seq > j.seq and (s.next_first or j.version is null)
                         or greatest(case when s.raises then s.version end, s.lane_version) > j.version) end is true,
           ambiguous = j.ambiguous or s.next_tied is true,
           waits_since = null
      from step s
     where j.ctid = s.next_at
    -- Return the job's counters too. The worker's copy may be stale, because an operator may have cancelled and
    -- redriven the job since the claim.
    returning s.n, j.attempt, j.out_of_order, j.ambiguous, j.failures, j.snoozed_ms,
              (extract(epoch from clock_timestamp() - j.failing_since) * 1000)::bigint as failing_ms,
              j.delivery, j.retention, s.next_largest
),

payloads as (
    select p.*
      from (select array_agg(delivery) as ids, array_agg(distinct retention) as retentions, min(next_largest) as largest
              from started_jobs) b,
           hookgate.small_deliveries(b.ids, b.retentions, b.largest) p
),
\endif

updated_lanes as (
    update hookgate.lanes l
       set pending = l.pending - (s.leaves or s.outside is true)::int,
           -- A job that starts with a lower `seq` than `done_seq` is out of order. In a record's lane, a job that died,
           -- was outdated or describes a part does not count.
           done_seq = greatest(l.done_seq, case when s.leaves and s.outcome is distinct from 'unhandled'
                                                     and (s.raises or s.by_object is not true) then s.seq end),
           -- When a job of the lane ends, snoozed jobs may run again. Failed jobs that let others pass keep waiting.
           snoozed = case when not s.leaves then l.snoozed + (s.snooze is not null and s.keeps_order is not true
                                                             or s.lets_others_pass is true)::int
                          when l.snoozed = 0 then 0
                          else (select count(*) from hookgate.jobs a
                                 where a.lane = l.lane and a.snoozed_until is not null and a.lets_others_pass) end,
           -- A record's lane outlives the payloads, so it drops its key, which may be personal data.
           label = case when s.by_object and s.leaves and s.dead_reason is null and l.pending = 1
                         and (select true from hookgate.dead d where d.lane = l.lane limit 1) is null
                        then '' else l.label end,
           state = case when s.continues then l.state
                        when s.halts then 'halted'
                        when l.pausing then 'paused'
                        when l.pending > (s.leaves or s.outside is true)::int then 'ready'
                        else 'idle' end,
           pausing = false,
           worker = case when s.continues then l.worker end,
           claim = case when s.continues then l.claim end,
           due = case when s.continues or s.lane_wait is null then l.due
                      when s.unless_more and l.pending - s.leaves::int > 1 then clock_timestamp()
                      \if :has_failures
                      -- The record's creation has arrived during the attempt, and must not wait for the retry.
                      when s.by_object and s.state = 'waiting' and l.pending > 1
                           and (select stage from hookgate.jobs c where c.lane = l.lane and c.stage is not null and c.attempt = 0
                                 order by c.seq limit 1) = 'created' then clock_timestamp()
                      \endif
                      else clock_timestamp() + s.lane_wait * interval '1 millisecond' end,
           -- These four columns are the lane's watermark.
           version = case when s.raises then greatest(s.version, s.replaced_version, l.version) else l.version end,
           lacks_version = case when s.raises then s.version is null else l.lacks_version end,
           mark_seq = case when s.raises then s.mark else l.mark_seq end,
           mark_delivery = case when s.raises then s.delivery else l.mark_delivery end,
           -- now() is the transaction's start time. That would be too early if this statement ends a handler's long
           -- transaction.
           touched_at = clock_timestamp()
      \if :starts_jobs
      from (select *, n in (select n from started_jobs) as continues from step) s
      \else
      from (select *, false as continues from step) s
      \endif
     -- Skip steps that only start a lane's first job. The lane's row was just updated when the lane was claimed, and
     -- such a step would change nothing in it.
     where l.ctid = s.lane_at and (s.delivery is not null or not s.continues)
),

raised_watermarks as materialized (
    select hookgate.raise_mark(lane, object, subscription, version, mark, delivery, replaced_version)
      from step
     where mark is not null and object < 0 and lane is not null
),

woken_jobs as (
    -- Wake the lane's snoozed jobs, and subtract the unused time from `snoozed_ms`. That column counts towards the
    -- job's limit on total snooze time. In a busy lane, a job is woken and snoozed again many times per second. If each
    -- snooze counted in full, the job would reach the limit almost at once.
    update hookgate.jobs j
       set snoozed_ms = j.snoozed_ms - greatest(0, extract(epoch from j.snoozed_until - clock_timestamp()) * 1000)::bigint,
           snoozed_until = null
      from step s
     cross join lateral (
               select a.ctid
                 from hookgate.jobs a
                where a.lane = s.lane and a.snoozed_until is not null and not a.lets_others_pass
                  -- Leave out the job that `started_jobs` has started, because a statement can update a row only once.
                  and a.ctid is distinct from s.next_at
                  for no key update) a
     where s.leaves and s.snoozed > 0 and j.ctid = a.ctid
),

\if :logs_attempts
logged_attempts as (
    insert into hookgate.attempts
           (retention, delivery, event, subscription, run, attempt, seq, outcome, started_at, ended_at, status, error,
            worker, out_of_order, elements, ambiguous, called, script, sent, output, ended_by_signal)
    select retention, delivery, event, subscription, run, attempt, seq, outcome,
           coalesce(started_at, job_started_at, clock_timestamp()), clock_timestamp(), status, error, worker,
           -- `out_of_order`, `elements` and `ambiguous` are not recorded for a lost attempt.
           outcome <> 'lost' and out_of_order, case when outcome <> 'lost' then elements end,
           outcome <> 'lost' and ambiguous, called, script, sent, output, ended_by_signal
      from step
     where outcome is not null
),
\endif

deleted_jobs as (
    delete from hookgate.jobs j using step s where j.ctid = s.job_at and s.leaves
)

-- One row for each update that was applied: the job that it started, or else whether it has left nothing to run.
\if :starts_jobs
select *
  from (select *, false as is_emptied from started_jobs
         union all
        select n, null, false, false, 0, 0, null, null, null, null, leaves and coalesce(pending, 1) = 1
          from step where n not in (select n from started_jobs)) r
  -- This full join gives the same rows as a left join, because every payload has a job. A left join might run as a
  -- nested loop, which compares each job with each payload. A full join never does.
  full join payloads p on p.id = r.delivery
\else
select n, null::int as attempt, leaves and coalesce(pending, 1) = 1 as is_emptied from step
\endif
 -- Postgres runs a `select` in `with` only if something reads it.
 where (select count(*) from raised_watermarks) >= 0
