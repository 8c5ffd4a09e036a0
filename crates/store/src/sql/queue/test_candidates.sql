-- Summary for pg_stat_activity: select the jobs with which a failing handler could be tested.
--
-- Returns a sample, from which handler_state/choice.rs chooses. No index has the event type, and a backlog can have
-- millions of jobs. ../file.rs explains the syntax.
with failed as materialized (
    select j.ctid as at, greatest(j.failed_at, j.failing_since) as failed_at,
           (j.failing_since < (select succeeded_at from hookgate.streaks where handler = :handler)) is true as is_bad_event
      from hookgate.jobs j
     where j.failing_since is not null
       and (select handler from hookgate.subscriptions where id = j.subscription)
           = (select id from hookgate.handlers where name = :handler)
),

sample as (
    -- The failed jobs whose turn is next, and those that show which types and customers have just had theirs.
    (select at from failed order by is_bad_event, failed_at limit 200)
     union
    (select at from failed order by failed_at desc limit 50)
     union
    -- Both ends of the indexes `jobs_due` and `lanes_ready`.
    select w.at
      from unnest(:subscriptions::int[]) as s(id), unnest(array[0, 1, 2]::smallint[]) as c(class)
     cross join lateral (
           (select j.ctid as at from hookgate.jobs j
             where j.subscription = s.id and j.class = c.class and j.lane is null and j.state <> 'running'
               and j.due <= now()
             order by j.due limit :rows_per_end)
            union all
           (select j.ctid from hookgate.jobs j
             where j.subscription = s.id and j.class = c.class and j.lane is null and j.state <> 'running'
               and j.due <= now()
             order by j.due desc limit :rows_per_end)
            union all
           select (select j.ctid from hookgate.jobs j
                    where j.lane = l.lane and (j.snoozed_until > now()) is not true order by j.seq, j.run limit 1)
             from ((select l.lane from hookgate.lanes l
                     where l.subscription = s.id and l.class = c.class and l.state = 'ready' and l.due <= now()
                     order by l.due limit :rows_per_end)
                    union
                   (select l.lane from hookgate.lanes l
                     where l.subscription = s.id and l.class = c.class and l.state = 'ready' and l.due <= now()
                     order by l.due desc limit :rows_per_end)) l) w
)

select j.delivery, j.event, j.subscription, j.run, j.lane, j.tenant_key, j.due, coalesce(l.class, j.class) as class,
       (select event_type from hookgate.deliveries where id = j.delivery and retention = j.retention limit 1),
       case when j.failing_since is not null then greatest(j.failed_at, j.failing_since) end as failed_at,
       (j.failing_since < (select succeeded_at from hookgate.streaks where handler = :handler)) is true as is_bad_event,
       j.due <= now() as is_due, (j.earliest_retry <= now()) is true as may_retry_early,

       j.state in ('ready', 'waiting') and (j.due <= now() or j.failing_since is not null)
           and ((j.snoozed_until > now()) is not true or j.lets_others_pass)
           and not r.paused and hookgate.is_paused(j.tenant_key) is not true
           and (j.lane is null or l.state = 'ready')
           -- No earlier job blocks it.
           and (r.ordering = 'latest'
                or (select (e.seq, e.run) < (j.seq, j.run) from hookgate.jobs e
                     where e.lane = j.lane and (e.snoozed_until > now()) is not true
                     order by e.seq, e.run limit 1) is not true) as can_run
  from hookgate.jobs j
 cross join lateral (select paused, ordering from hookgate.routes where id = j.subscription offset 0) r
  left join lateral (select state, class from hookgate.lanes where lane = j.lane offset 0) l on true
 where j.ctid = any(array(select at from sample))
