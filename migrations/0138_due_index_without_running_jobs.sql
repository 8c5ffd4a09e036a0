-- Why: no claim looks for a running job, so its entry in `jobs_due` only slowed down starting it and later scans.
-- Locks taken: access exclusive on `jobs`, while the index is built from the queued jobs.
-- Safe with the previous release: no. Migration 0131 has made sure that it is stopped.

set local lock_timeout = '2s';

drop index hookgate.jobs_due;
create index jobs_due on hookgate.jobs (subscription, class, due) where lane is null and state <> 'running';

-- These two functions read that index. They now find running jobs through `jobs_claimed`.
create or replace function hookgate.may_have_due_jobs() returns boolean
language plpgsql stable
set enable_seqscan = off set enable_bitmapscan = off set enable_sort = off set jit = off
as $$
begin
    return exists (select from hookgate.lanes where worker is not null)
        or exists (select from hookgate.jobs where worker is not null) or (
        select count(*) > 20
               or bool_or(due <= clock_timestamp()) is true
               or count(*) > 0 and exists (select from hookgate.breakers where state <> 'closed')
          from ((select due from hookgate.jobs where lane is null and state <> 'running'
                  order by subscription, class, due limit 21)
                 union all
                (select due from hookgate.lanes where state = 'ready' order by subscription, class, due limit 21)) queued);
end
$$;

create or replace function hookgate.work_flags(requested integer, worker_lease interval) returns integer
language plpgsql stable
set enable_seqscan = off
set enable_hashjoin = off
set enable_mergejoin = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
    flags integer;
begin
    -- Messages
    flags := case when requested & 2 = 0 then 0
        when (select min(at) from hookgate.outbox) is not null
        then 2 else 0 end

    -- MessageSubscribers
    + case when requested & 4 = 0 then 0
        when exists (select from hookgate.subscriptions
                      where source = (select id from hookgate.sources where name = '@outbox') and active)
        then 4 else 0 end;

    -- The outbox may poll ten times a second, and need not open the other tables.
    if requested = 2 + 4 then
        return flags;
    end if;

    return flags

    -- Jobs
    + case when requested & 1 = 0 then 0
        when exists (select from hookgate.jobs where lane is null and state <> 'running')
          or exists (select from hookgate.jobs where worker is not null)
          or exists (select from hookgate.lanes where state = 'ready')
          or exists (select from hookgate.lanes where worker is not null)
        then 1 else 0 end

    -- Replays
    + case when requested & 8 = 0 then 0
        when exists (select from hookgate.bulk_replays where state = 'running')
        then 8 else 0 end

    -- Rescan
    + case when requested & 16 = 0 then 0
        when exists (select from hookgate.selection_gaps)
          or exists (
               with running as (
                   select marks as config_hashes, holds_requests, intake_log from hookgate.processes
                    where seen_at > clock_timestamp() - interval '20 seconds'
               )
               select from hookgate.config_revisions orphan
                 join hookgate.config_revisions successor
                   on successor.has_conflict and (successor.kind, successor.name) = (orphan.kind, orphan.name)
                where orphan.has_conflict
                  and (orphan.config_hash in (select unnest(config_hashes) from running)) is not true
                  and (successor.config_hash in (select unnest(config_hashes) from running)) is true
                  and (orphan.kind <> 'extraction'
                       or not exists (select from running where holds_requests and intake_log <> 'off')))
        then 16 else 0 end

    -- Erasures
    + case when requested & 32 = 0 then 0
        when exists (select from hookgate.erasures where state = 'running')
        then 32 else 0 end

    -- Restores
    + case when requested & 64 = 0 then 0
        when exists (select from hookgate.restores where state = 'running')
        then 64 else 0 end

    -- Repairs
    + case when requested & 128 = 0 then 0
        when exists (select from hookgate.repair_sources where due_at <= now())
        then 128 else 0 end

    -- Backfills
    + case when requested & 32768 = 0 then 0
        when exists (select from hookgate.backfills where state = 'running' and due_at <= now())
        then 32768 else 0 end

    -- OpenCalls
    + case when requested & 256 = 0 then 0
        when exists (select from hookgate.open_calls where check_at <= now())
        then 256 else 0 end

    -- Alerts
    + case when requested & 512 = 0 then 0
        when exists (select from hookgate.subscriptions
                      where source = (select id from hookgate.sources where name = 'hookgate') and active)
          or exists (select from hookgate.open_incidents)
        then 512 else 0 end

    -- UnalertedHolds
    + case when requested & 1024 = 0 then 0
        when exists (select from hookgate.subscriptions
                      where source = (select id from hookgate.sources where name = 'hookgate') and active)
         and (exists (select from hookgate.holds where alerted_at is null and decision is null)
              or exists (select from hookgate.proxy_holds where alerted_at is null and decision is null))
        then 1024 else 0 end

    -- ExpiredHolds
    + case when requested & 2048 = 0 then 0
        when exists (select from hookgate.holds where decision is null and expires_at <= now())
          or exists (select from hookgate.proxy_holds where decision is null and expires_at <= now())
          or exists (select from hookgate.proxy_keys
                      where began_at is not null and status is null and lease_until <= now())
        then 2048 else 0 end

    -- Rescue
    + case when requested & 4096 = 0 then 0
        when exists (select from hookgate.workers
                      where coalesce(leased_until, heartbeat_at + worker_lease) < clock_timestamp())
          or exists (select from hookgate.jobs where worker is not null)
          or exists (select from hookgate.lanes where worker is not null)
          or exists (select from pg_stat_get_activity(null)
                      where wait_event = 'ClientWrite' and backend_xid is not null)
        then 4096 else 0 end

    -- Unserved
    + case when requested & 8192 = 0 then 0
        when exists (
               select from hookgate.handlers h
                where (h.unserved_since is null) <> (
                          h.retired_at is not null
                          or h.name in (select unnest(w.handlers) from hookgate.workers w
                                         where coalesce(w.leased_until, w.heartbeat_at + worker_lease) >= clock_timestamp()))
                   or h.unserved_since is not null and not h.unserved_told and exists (select from hookgate.jobs))
        then 8192 else 0 end;
end
$$;
