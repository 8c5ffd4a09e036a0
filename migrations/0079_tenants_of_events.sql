-- Why: one source can carry the events of many tenants, and each needs queues of its own (`crates/store/src/tenant.rs`).
-- Locks taken: access exclusive on sources, tenant_pauses, lanes and jobs. The last two are read once, for an index that is empty.
-- Safe with the previous release: yes, it ignores the columns. It knows no pauses, holds and erasures of such tenants, so set
--   `tenant_from` only after the upgrade.

set local lock_timeout = '2s';

alter table hookgate.sources
  add column tenant_place       jsonb,                          -- the last `tenant_from`, after the word "tenant"
  add column reads_tenants      boolean not null default false, -- whether that is still set
  add column tenants_changed_at timestamptz;                    -- null if the source began with these values
create index sources_with_tenant_place on hookgate.sources (id) where tenant_place is not null;

create function hookgate.tenant_key(tenant text) returns bigint language plpgsql immutable strict parallel safe
as $$ begin return ('x' || left(encode(sha256(convert_to(tenant, 'UTF8')), 'hex'), 16))::bit(64)::bigint | (1::bigint << 63); end $$;

-- The tenant that all events of a request have, from a member of its `handler_keys`.
create function hookgate.tenant_of(tenants jsonb) returns text language plpgsql immutable strict parallel safe
as $$ begin return case when tenants -> 1 is null then substr(tenants ->> 0, 2) end; end $$;

create index tenant_pauses_key on hookgate.tenant_pauses (hookgate.tenant_key(tenant));

-- A function, so that a statement pays nothing for it while the key is null.
create function hookgate.is_paused(key bigint) returns boolean language plpgsql stable strict parallel safe
as $$ begin return exists (select from hookgate.tenant_pauses p where hookgate.tenant_key(p.tenant) = key); end $$;

-- The token buckets of `per_tenant.rate`.
create table hookgate.tenant_buckets (
  handler    text not null,
  tenant_key bigint not null,
  tokens     double precision not null,
  filled_at  timestamptz not null,
  full_at    timestamptz not null,
  primary key (handler, tenant_key)
) with (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000);
create index tenant_buckets_full on hookgate.tenant_buckets (handler, full_at);

-- The conditions are not those of `lanes_ready` and `jobs_due`, so that a query's own condition chooses its index.
alter table hookgate.lanes add column tenant_key bigint;
alter table hookgate.jobs add column tenant_key bigint;
create index lanes_of_tenant on hookgate.lanes (subscription, class, tenant_key, due)
 where tenant_key is not null and state || '' = 'ready';
create index jobs_of_tenant on hookgate.jobs (subscription, class, tenant_key, due)
 where tenant_key is not null and num_nulls(lane) = 1;

create or replace function hookgate.small_deliveries(ids uuid[], retentions text[], largest integer)
returns table (id uuid, source text, provider text, received_at timestamptz, target text, headers bytea, body bytea,
               content_type text, provider_id text, event_type text, ordering_key text, event_version bigint, batch jsonb,
               data_key integer, method text, tenant text, sender jsonb, origins bytea, reused jsonb, metadata jsonb)
language plpgsql stable strict
set lock_timeout = '10ms'
set plan_cache_mode = force_custom_plan
as $$
begin
    return query
    select d.id, s.name, s.provider, d.received_at, d.target || '', d.headers || '', d.body || '', d.content_type,
           d.provider_id, d.event_type, d.ordering_key, d.version, d.batch || '[]', d.data_key, d.method,
           coalesce(s.tenant, hookgate.tenant_of(coalesce(d.handler_keys -> s.tenant_place::text, d.handler_keys -> 'tenant'))),
           d.sender || '{}', d.origins || '', d.reused || '{}',
           case when s.template is not null
                then coalesce((select e.metadata || '{}' from hookgate.endpoints e where e.source = s.id), '{}') end
      from hookgate.deliveries d
      join hookgate.sources s on s.id = d.source
     where d.id = any(ids) and d.retention = any(retentions)
       and octet_length(d.body) + octet_length(d.headers) + octet_length(d.target)
           + coalesce(octet_length(d.batch::text), 0) <= largest;
exception when others then
    raise log 'hookgate.small_deliveries returned nothing because of error %', sqlstate;
end
$$;
