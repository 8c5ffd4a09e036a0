-- Summary for pg_stat_activity: delete from hookgate.jobs, insert into hookgate.attempts.
--
-- Completes successful jobs that have no lane. job_updates.sql does the same, but Postgres initializes all of its parts even
-- if they have no work. For a single job, this statement takes a third of the time.
with step as materialized (
    select s.*, j.*
      from json_to_recordset(:updates::json) as s(
               n int, worker uuid, claim bigint, delivery uuid, event int, subscription int, run int,
               outcome text, started_at timestamptz, status smallint, error text, script uuid, sent uuid, output text)
     cross join lateral (
               select j.ctid as job_at, j.retention, j.seq, j.attempt, j.elements, j.ambiguous, j.out_of_order
                 from hookgate.jobs j
                where (j.delivery, j.event, j.subscription, j.run) = (s.delivery, s.event, s.subscription, s.run)
                  -- The fence: the job must still belong to this claim.
                  and (j.worker, j.claim) is not distinct from (s.worker, s.claim)
                  for update) j
),

logged as (
    insert into hookgate.attempts
           (retention, delivery, event, subscription, run, attempt, seq, outcome, started_at, ended_at, status, error,
            worker, out_of_order, elements, ambiguous, script, sent, output, former_keys)
    select retention, delivery, event, subscription, run, attempt, seq, outcome, started_at, clock_timestamp(), status,
           error, worker, out_of_order, elements, ambiguous, script, sent, output, false
      from step
),

gone as (
    delete from hookgate.jobs j using step s where j.ctid = s.job_at
)

select n from step
