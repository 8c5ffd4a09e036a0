-- Why: Postgres can't compress ciphertext, so gateways compress a delivery's body before they encrypt it. Queries need
--   such a body's original size, and gateways must agree on when to start.
-- Locks taken: `sources` is read once; none that block on existing tables.
-- Safe with the previous release: yes. It can't read a compressed body, but in a database that it has used, none is
--   written until it has been gone for seven days.

-- crates/store/src/sql/requests/data_keys.rs updates the row, and finds this migration's number by the file's name.
create table hookgate.compression (
  one boolean primary key default true check (one),
  -- Null once gateways compress.
  waits_until timestamptz,
  -- When a gateway last checked for gateways of earlier releases.
  checked_at timestamptz not null default now()
);

-- A database without sources is new, so there is no release to roll back to.
insert into hookgate.compression (waits_until)
select case when exists (select from hookgate.sources) then now() + interval '7 days' end;

-- crates/base/src/sealing/compressed_body.rs defines the prefix. Encryption adds 40 bytes, for the nonce and the tag.
--
-- Postgres inlines this function. It reads only the first TOAST chunk of an encrypted body, and none of any other.
create function hookgate.body_size(body bytea, data_key integer) returns integer
language sql immutable parallel safe
as $$
    select case when data_key is null then octet_length(body)
                when substring(body for 8) = 'hg-zstd1'
                then ('x' || encode(substring(body from 9 for 4), 'hex'))::bit(32)::integer
                else greatest(octet_length(body) - 40, 0) end
$$;

-- As in 0079, but `largest` limits the original size of the body.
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
       and hookgate.body_size(d.body, d.data_key) + octet_length(d.headers) + octet_length(d.target)
           + coalesce(octet_length(d.batch::text), 0) <= largest;
exception when others then
    raise log 'hookgate.small_deliveries returned nothing because of error %', sqlstate;
end
$$;
