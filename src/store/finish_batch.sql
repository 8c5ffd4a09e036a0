-- Summary for pg_stat_activity: delete from hookgate.jobs, insert into hookgate.attempts.
--
-- Does what finish.sql does, for the jobs of one call of a Rust handler, in two thirds of the time. It needs no JSON and takes no lock
-- before it deletes, and so may pass over a job that another transaction changes meanwhile.
with step as materialized (
    select j.job_at, k.claim
      from unnest($1::uuid[], $2::int[], $3::int[], $4::int[], $5::bigint[]) as k(delivery, event, subscription, run, claim)
     cross join lateral (
               select j.ctid as job_at
                 from hookgate.jobs j
                where (j.delivery, j.event, j.subscription, j.run) = (k.delivery, k.event, k.subscription, k.run)
               offset 0) j
), gone as (
    delete from hookgate.jobs j using step s
     where j.ctid = s.job_at
       -- The fence: the job must still belong to this claim. Postgres tests it again if it had to wait for the row:
       -- https://www.postgresql.org/docs/current/transaction-iso.html#XACT-READ-COMMITTED
       and (j.worker, j.claim) is not distinct from ($6::uuid, s.claim)
    returning j.retention, j.delivery, j.event, j.subscription, j.run, j.attempt, j.seq, j.out_of_order, j.elements, j.ambiguous
)
insert into hookgate.attempts
       (retention, delivery, event, subscription, run, attempt, seq, outcome, started_at, ended_at, worker, out_of_order,
        elements, ambiguous, former_keys)
select retention, delivery, event, subscription, run, attempt, seq, 'ok', $7, clock_timestamp(), $6, out_of_order,
       elements, ambiguous, false
  from gone
