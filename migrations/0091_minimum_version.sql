-- Why: one minimum-version check replaces the triggers and functions that protected single features from old binaries.
-- Locks taken: access exclusive on the tables in the second `lock` statement, briefly. No table is rewritten.
-- Safe with the previous release: yes. The columns and functions that d1b99aa8 uses stay. Older gateways must be stopped first.

set local lock_timeout = '2s';

-- The lock on `registry` waits for any gateway that is changing the configuration, and may be about to call `copy_holds`.
lock table hookgate.registry in row share mode;
-- `workers` comes last, because it is the only one of these that is in constant use.
lock table hookgate.legal_holds, hookgate.limits, hookgate.erasures, hookgate.bulk_replays, hookgate.processes, hookgate.workers
  in access exclusive mode;

-- 1. The minimum version.
--
-- From now on, a gateway registers with `schema_version`, the number of the last migration in its binary. Earlier binaries leave
-- it null. Of those, the supported ones set `keeps_plans` and `knows_tenants`. A row with `leased_until` is a pull worker's lease,
-- not a gateway.

do $$
declare
  hosts text;
begin
  select string_agg(host, ', ' order by host) into hosts
    from (select host from hookgate.workers
           where not keeps_plans and leased_until is null and heartbeat_at > clock_timestamp() - interval '1 minute'
           union
          select host from hookgate.processes
           where not knows_tenants and seen_at > clock_timestamp() - interval '1 minute') as outdated;

  if hosts is not null then
    raise 'gateways on % are too old for a rolling upgrade: stop them and migrate again (a killed gateway counts as running for a minute)',
          hosts;
  end if;
end
$$;

delete from hookgate.processes where not knows_tenants;

alter table hookgate.processes
  add column schema_version bigint,
  add constraint gateway_is_too_old_for_this_schema check (coalesce(schema_version >= 84, knows_tenants));

-- `not valid` keeps the rows of old workers that crashed. Crash recovery reads their `former_keys`, and then deletes them.
-- d1b99aa8 reads the three flags in other workers' rows, so their defaults now describe a supported worker.
alter table hookgate.workers
  add column schema_version bigint,
  add constraint gateway_is_too_old_for_this_schema
      check (coalesce(schema_version >= 84, keeps_plans) or leased_until is not null) not valid,
  alter column former_keys set default false,
  alter column heeds_asking set default true,
  alter column marks_tests set default true;

-- 2. The guards for single features. Migrations 0096 to 0099 drop those on other busy tables, one table at a time, because
-- under load one transaction rarely gets the locks on several of them.

drop trigger release_copies on hookgate.legal_holds;
drop trigger check_test_events on hookgate.workers;
drop trigger explain_at_start on hookgate.workers;
drop trigger explain_at_end on hookgate.workers;
drop trigger check_replay_plan on hookgate.bulk_replays;

drop function hookgate.release_copies, hookgate.check_test_events, hookgate.explain_waiting_replays, hookgate.check_replay_plan;

alter table hookgate.erasures
  drop constraint erasures_need_a_release_that_knows_tenants,
  drop constraint erasures_tenant_check,
  add constraint erasures_tenant_check check (tenant is null or source is not null);

-- Only older binaries call these.
drop function hookgate.claim_proxied, hookgate.claim_proxied_0054, hookgate.claim_keyed,
              hookgate.small_payloads, hookgate.small_requests;

-- d1b99aa8 still calls these two, but does not need their effect.
create or replace function hookgate.copy_holds() returns void language plpgsql as 'begin end';
create or replace function hookgate.widen_holds() returns void language plpgsql as 'begin end';

-- 3. The data that the guards wrote. Left in place, it would keep deliveries that should expire.

delete from hookgate.legal_holds where copy_of is not null;

update hookgate.sources
   set former_tenants = array(select t from unnest(former_tenants) as t where t <> all(held_tenants)),
       held_tenants = '{}'
 where held_tenants <> '{}';

-- With an archive, the real retention was stored under `before_archive.`, and 365,000 days under the setting's own name.
-- Any other value there was confirmed later by an operator, and wins.
with moved as (
  delete from hookgate.limits where starts_with(setting, 'before_archive.') returning setting, value
)
update hookgate.limits l set value = moved.value
  from moved
 where moved.setting = 'before_archive.' || l.setting and l.value = 365000::bigint * 24 * 60 * 60 * 1000;

update hookgate.bulk_replays
   set reason = nullif(substr(reason, length(prefix) + 1), '')
  from (values ('[waits for a newer release: upgrade, or cancel it and start it again] ')) as guard (prefix)
 where starts_with(reason, prefix);
