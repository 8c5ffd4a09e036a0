-- Summarises the unfinished and dead jobs for changes.rs. Unlike changes.sql, it reads the whole backlog.
--
-- Its result is cached, so it may read only the tables that `QUEUE_VERSION` (scan_cache.rs) covers.
with by_queue as (
    select subscription, tenant_key, count(*) as jobs,
           bool_or(state = 'held' or failures > 0 or failing_since is not null) as has_failed_or_held_jobs,
           min(due) filter (where state <> 'held') as first_due,

           -- Another attempt of a failing job changes nothing, until it has been failing for five minutes, or has failed
           -- five times in 30 minutes or more.
           sum(xmin::text::bigint) filter (where state = 'held' or failures = 0) as row_versions,
           count(*) filter (where failing_since < now() - interval '5 minutes') as lasting,
           count(*) filter (where failures >= 5 and failing_since < now() - interval '30 minutes') as stuck,
           min(failing_since) filter (where failing_since >= now() - interval '5 minutes')
               + interval '5 minutes' as next_lasting_at,
           min(failing_since) filter (where failures >= 5 and failing_since >= now() - interval '30 minutes')
               + interval '30 minutes' as next_stuck_at
      from hookgate.jobs
     group by subscription, tenant_key
), queues as materialized (
    -- No finding is about a paused job's wait until that has lasted a day (findings/long_pauses.rs).
    select q.*,
           first_due + case when first_due >= now() - interval '1 minute' then interval '1 minute'
                            when (select paused from hookgate.routes where id = q.subscription)
                              or hookgate.is_paused(tenant_key) then interval '24 hours'
                            else interval '1 minute' end as overdue_at
      from by_queue q
)
select bool_or(has_failed_or_held_jobs) is true as has_failed_or_held_jobs,
       bool_or(overdue_at < now()) is true as has_overdue_jobs,

       hashtextextended(nullif(concat(
           -- All jobs count here, because findings also report the jobs that a failed one blocks.
           case when bool_or(has_failed_or_held_jobs) then array[sum(jobs), sum(row_versions), sum(lasting), sum(stuck)] end,
           (select (count(*), max(died_at)) from hookgate.dead
             where redriven_to is null and not erased and dismissed_at is null having count(*) > 0)
       ), ''), 0) as hash,

       extract(epoch from least(min(overdue_at) filter (where overdue_at >= now()), min(next_lasting_at), min(next_stuck_at),
                                now() + interval '1 day') - now())::float8 as valid_seconds
  from queues
