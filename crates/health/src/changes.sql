-- Hashes the state that findings and gauges depend on. The hash is null while they can change with time alone.
-- An ordinary webhook whose jobs succeed does not change it. Unfinished and dead jobs are left to backlog.sql.
--
-- changes.rs fills in the names in braces. `xmin` changes whenever a row is updated. For tables that an idle gateway
-- updates too, the relevant columns are listed instead.
with recent_deliveries as materialized (
    select id, source, event_type, events, conflict_with, filtered, no_dedup
      from hookgate.deliveries order by id desc limit {max_examined_rows}
), job_summary as materialized (
    select exists (select from hookgate.jobs) as has_jobs, (select max(died_at) from hookgate.dead) as last_died_at
)
select has_jobs, last_died_at is not null as has_dead_jobs, {queue_version} as queue_version, case
    -- Workers store each outage within seconds of its beginning.
    when exists (select from hookgate.streaks where down_at is not null and caught_up_at is null)
      or has_jobs and exists (select from hookgate.handlers where unserved_since is not null)
      or exists (select from hookgate.outbox)
      or last_died_at > now() - interval '1 minute'
      or exists (select from hookgate.breakers where state <> 'closed')
      or exists (select from hookgate.missing_events where gap is null)
      or exists (select from hookgate.proxy_holds where decision is null)
      or exists (select from hookgate.proxy_holds where decision is not null and decided_at > now() - interval '20 minutes')
      -- These kinds of cause can last for days. Their alerts are due within the first minute.
      or exists (select from hookgate.open_incidents, jsonb_array_elements(state -> 'causes') as cause
                  where cause ->> 'kind' not in ('job.dead', 'job.overtaken', 'job.held', 'job.retrying', 'source.gap')
                     or (cause ->> 'since')::timestamptz > now() - interval '1 minute'
                     or cause ->> 'absent_since' is not null)
    then null

    when {for_alerts} and (exists (select from hookgate.alert_queue)
                           or exists (select from hookgate.incidents where not reported))
    then null

    when {for_gauges} and (exists (select from pg_stat_activity
                                    where datname = current_database() and xact_start < now() - interval '15 seconds')
                           or exists (select from pg_prepared_xacts where database = current_database()))
    then null

    else hashtextextended(row(
        -- The server, privileges and partitions
        current_setting('transaction_read_only'),
        (now() at time zone 'UTC')::date,
        array(select xmin from pg_namespace where nspname = 'hookgate'),
        array(select xmin from pg_class where relnamespace = 'hookgate'::regnamespace and relkind in ('r', 'p')),
        array(select xmin from pg_proc where pronamespace = 'hookgate'::regnamespace),
        (select count(*) from pg_auth_members),
        (select count(*) from hookgate.migrations),
        (select max(went_back_at) from hookgate.marks),
        array(select xmin from hookgate.failing_steps),
        array(select xmin from hookgate.erasures where state = 'running'),

        -- Processes, configuration and operators' actions
        array(select (id, roles, release, sources, asks_for, differences, step, intake_log, intake_fault)
                from hookgate.processes where {running} order by id),
        ({count_workers}),
        (select max(id) from hookgate.audit),
        array(select xmin from hookgate.registry),
        array(select xmin from hookgate.endpoint_changes),
        array(select xmin from hookgate.announced_limits),
        array(select xmin from hookgate.sources where template is null),
        array(select (xmin, unserved_since < {unserved_cutoff}) from hookgate.handlers),
        array(select id from hookgate.selection_gaps where ended_at < now() - interval '1 minute'),
        (select count(*) from hookgate.missed_jobs where closed_at is null),

        -- Requests
        (select delivery from hookgate.conflicts order by delivery desc limit 1),
        (select count(*) from recent_deliveries where conflict_with is not null),
        (select least(count(*), 20) from recent_deliveries where no_dedup),
        -- The newest delivery without an event type, if a handler of its source selects by type
        (select id from recent_deliveries d
          where event_type is null and events = 1
            and exists (select from hookgate.subscriptions u
                         where u.source = (select coalesce(template, id) from hookgate.sources where id = d.source)
                           and u.active and u.patterns <> '{{*}}')
          order by id desc limit 1),
        -- How many deliveries each condition has excluded. The count stops at 20, so that a working filter causes no checks.
        array(select (subscription, least(count(*), 20))
                from (select (select coalesce(parent, id) from hookgate.subscriptions where id = f.id) as subscription
                        from recent_deliveries, unnest(filtered) as f(id)) excluded
               group by subscription order by subscription),
        (select max(recorded_at) from hookgate.late_deliveries),
        (select (count(*), max(until), sum(until - since)) from hookgate.source_gaps where not ({expired_gap})),
        (select id from hookgate.refusals order by id desc limit 1),
        array(select source from hookgate.arrivals
               where last_at - first_at >= interval '7 days'
                 and last_at < now() - greatest(3 * gap, 600) * interval '1 second'),

        -- Handlers
        array(select xmin from hookgate.lanes where state in ('halted', 'paused')),
        (select max(told_at) from hookgate.open_calls),
        (select (max(doubted_at), max(incident_recovered_at)) from hookgate.streaks),
        array(select (id, state, state = 'running' and progressed_at < now() - interval '10 minutes')
                from hookgate.backfills order by id),

        -- Proxies
        (select max(seen_at) from hookgate.proxy_faults),
        (select max(rekeyed_at) from hookgate.proxies),
        (select max(restored_at) from hookgate.files_seen),

        -- Repair
        array(select (xmin, failing_since < now() - interval '5 minutes') from hookgate.repair_sources
               where failure is not null or problems <> '[]'),
        (select max(recovered_at) from hookgate.repair_sources),
        (select count(*) from hookgate.repair_sources
          where is_on and due_at < now() - interval '5 minutes'
            and greatest(due_at, start_at, quiet_until, leased_until) < now() - interval '5 minutes'),
        array(select xmin from hookgate.repair_gaps where dismissed_at is null),
        array(select (select (is_on, compared_to) from hookgate.repair_sources where source = s.id)
                from hookgate.sources s where {for_gauges} and template is null),

        -- Notices and incidents
        array(select xmin from hookgate.notices where seen_at > now() - interval '1 day'),
        -- Each gateway that sees a cause writes its own id into it, so `xmin` would never stop changing.
        array(select (id, jsonb_path_query_array(state, '$.causes[*].since'), (state ->> 'muted_until')::timestamptz < now())
                from hookgate.open_incidents order by id)
    )::text, 0)
end as hash
from job_summary
