-- Why: rolling upgrades now start from a41ca9ff, which registers with schema version 103. Migration 0111 sets the same minimum
--   for `workers`, and 0112 to 0117 remove what only older gateways used.
-- Locks taken: access exclusive on `processes`, briefly.
-- Safe with the previous release: yes. It still writes `knows_tenants`, so that column stays. Older gateways must be stopped first.

set local lock_timeout = '2s';

lock table hookgate.processes in access exclusive mode;

-- Gateways from before migration 0091 leave `schema_version` null. A row with `leased_until` is a pull worker's lease, not a gateway.
do $$
declare
  hosts text;
begin
  select string_agg(host, ', ' order by host) into hosts
    from (select host from hookgate.workers
           where coalesce(schema_version, 0) < 103 and leased_until is null and heartbeat_at > clock_timestamp() - interval '1 minute'
           union
          select host from hookgate.processes
           where coalesce(schema_version, 0) < 103 and seen_at > clock_timestamp() - interval '1 minute') as outdated;

  if hosts is not null then
    raise 'gateways on % are too old for a rolling upgrade: stop them and migrate again (a killed gateway counts as running for a minute)',
          hosts;
  end if;
end
$$;

delete from hookgate.processes where coalesce(schema_version, 0) < 103;

alter table hookgate.processes
  drop constraint gateway_is_too_old_for_this_schema,
  add constraint gateway_is_too_old_for_this_schema check (coalesce(schema_version, 0) >= 103);
