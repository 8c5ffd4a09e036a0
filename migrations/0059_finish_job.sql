-- Why: a worker sends a job's end in one message with the commit of the handler's transaction. Such a message can't use a
-- prepared statement, and only an error keeps the commit from following.
-- Locks taken: none on existing tables.
-- Safe with the previous release: yes, it does not call the function.

-- Does what `src/store/finish.sql` does, for one job in its handler's transaction. Raises an error if the transaction lacks
-- the tag `mark`, if the claim was lost, or if a lock is not free within `lock_wait`.
create function hookgate.finish_job(mark text, lock_wait text, job_delivery uuid, job_event integer, job_subscription integer,
                                    job_run integer, claim_worker uuid, claim_number bigint, began timestamptz)
returns void
language plpgsql
-- This clause ends the timeout that the body sets when the function returns, so that it does not limit the commit.
-- https://www.postgresql.org/docs/current/sql-createfunction.html
set lock_timeout = 0
-- The session has the server's planner settings, and may cache its plan while the table is empty.
set enable_seqscan = off
set enable_bitmapscan = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
    if current_setting('hookgate.claim', true) is distinct from mark then
        raise 'the handler ended the transaction that was lent to it';
    end if;
    lock_wait := set_config('lock_timeout', lock_wait, true);
    with gone as (
        delete from hookgate.jobs j
         where (j.delivery, j.event, j.subscription, j.run) = (job_delivery, job_event, job_subscription, job_run)
           -- The fence: the job must still belong to this claim.
           and (j.worker, j.claim) is not distinct from (claim_worker, claim_number)
        returning j.retention, j.seq, j.attempt, j.elements, j.ambiguous, j.out_of_order
    )
    insert into hookgate.attempts
           (retention, delivery, event, subscription, run, attempt, seq, outcome, started_at, ended_at, worker,
            out_of_order, elements, ambiguous, former_keys)
    select retention, job_delivery, job_event, job_subscription, job_run, attempt, seq, 'ok', began, clock_timestamp(),
           claim_worker, out_of_order, elements, ambiguous, false
      from gone;
    if not found then
        raise 'the claim on the job was lost';
    end if;
end
$$;
