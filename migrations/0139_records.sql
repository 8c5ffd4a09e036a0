-- Why: with the default order, a lane holds all events of a record. Its creation goes first, so a job says whether it
--   creates or deletes its record. The record's parts have watermarks of their own.
-- Locks taken: access exclusive on `jobs`, briefly. The table is not rewritten.
-- Safe with the previous release: yes. It ignores the column and the function.

set local lock_timeout = '2s';

alter table hookgate.jobs
  add column stage text,
  add constraint jobs_stage_check check (stage in ('created', 'deleted')) not valid;

create function hookgate.is_outdated_part(job_lane bytea, job_object bigint, job_subscription integer, job_version bigint, job_seq bigint)
 returns boolean
 language plpgsql stable
 set enable_seqscan = off
 set plan_cache_mode = force_generic_plan
as $$
begin
    if job_object >= 0 or (select ordering from hookgate.routes where id = job_subscription) <> 'object' then
        return null;
    end if;
    return exists (select from hookgate.mark_of(job_lane, job_object, job_subscription) m
                    where m.version > job_version or m.seq > job_seq and (job_version > m.version) is not true);
end
$$;
