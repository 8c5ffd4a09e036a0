-- Summary for pg_stat_activity: select the failing jobs and outages of handlers.
--
-- Returns an `Observation` (handler_state/outage.rs) for each handler that has failing jobs or an outage.
with recursive failing_subscriptions(id) as (
    -- One descent of the index `jobs_failing` for each subscription: https://wiki.postgresql.org/wiki/Loose_indexscan
    (select subscription from hookgate.jobs where failing_since is not null order by subscription limit 1)
     union all
    select (select j.subscription from hookgate.jobs j
             where j.failing_since is not null and j.subscription > f.id order by j.subscription limit 1)
      from failing_subscriptions f where f.id is not null
),

-- The jobs of each subscription that began to fail most recently.
sample as materialized (
    select u.handler, u.parent, j.*, row_number() over (partition by u.handler order by j.failing_since desc) as position
      from failing_subscriptions f
     cross join lateral (select handler, parent from hookgate.routes where id = f.id and not paused offset 0) u
     cross join lateral (
               select delivery, subscription, retention, tenant_key, lane, state, due, started_at, failing_since, failed_at,
                      unreachable_since, cause
                 from hookgate.jobs
                where subscription = f.id and failing_since is not null
                order by failing_since desc limit 100) j
      left join lateral (select state from hookgate.lanes where lane = j.lane offset 0) l on true
     where j.state <> 'held' and (l.state in ('halted', 'paused')) is not true and hookgate.is_paused(j.tenant_key) is not true
),

failing as (
    select handler, jsonb_agg(jsonb_build_object(
               'delivery', delivery,
               'event_type', (select event_type from hookgate.deliveries
                               where id = j.delivery and retention = j.retention limit 1),
               'customer', case when parent is not null or tenant_key <> 0 then jsonb_build_array(subscription, tenant_key) end,
               'failing_since', failing_since,
               'failed_at', greatest(failed_at, failing_since),
               'unreachable_since', unreachable_since,
               'tried_at', greatest(started_at, failing_since, case when due <= now() then due end),
               'cause', cause)) as jobs
      from sample j where position <= 200 group by handler
)

select h.name as handler, now(), s.succeeded_at, s.failed_at, s.failed_delivery, coalesce(f.jobs, '[]') as failing,
       s.down_at, s.recovered_at, s.caught_up_at is not null as is_caught_up, s.down_cause, s.is_incident,
       s.incident_recovered_at,

       (select jsonb_agg(counts order by minutes_ago)
          from unnest(array[0, 1]) as minutes_ago
         cross join lateral (
               select coalesce(sum(first_attempts), 0) as "all", coalesce(sum(first_failures), 0) as failed
                 from hookgate.handler_history
                where grain = 15 and handler = h.id
                  and at > now() - (minutes_ago + 1) * interval '1 minute'
                  and at <= now() - minutes_ago * interval '1 minute') counts) as first_attempts,

       case when s.down_at is not null and s.caught_up_at is null then exists (
           select from hookgate.jobs j
            -- Postgres memoizes a lateral join, whereas it would run a subquery for every job of every handler.
            cross join lateral (select handler, paused from hookgate.routes where id = j.subscription offset 0) u
             left join lateral (select state, due from hookgate.lanes where lane = j.lane offset 0) l on true
            where u.handler = h.id and not u.paused
              and j.state <> 'held' and (j.snoozed_until is null or j.lets_others_pass)
              and (l.state in ('halted', 'paused')) is not true and hookgate.is_paused(j.tenant_key) is not true
              -- It failed during the outage, and has not been tried since.
              and (j.failing_since is not null
                   and greatest(j.started_at, j.failing_since) between s.down_at and coalesce(s.recovered_at, now())
                   -- Or it was due by then, and does not wait behind a job that has failed again.
                   or j.due <= coalesce(s.recovered_at, now()) and (l.state = 'ready' and l.due > now()) is not true)
       ) else false end as has_backlog

  from hookgate.handlers h
  left join hookgate.streaks s on s.handler = h.name
  left join failing f on f.handler = h.id
 where f.handler is not null or s.down_at is not null
 order by h.name
