-- Why: handlers get the metadata of an event's endpoint, and a claim reads it together with the payload.
-- Locks taken: none.
-- Safe with the previous release: yes, because it only adds a function.

-- Replaces `small_requests`, which the previous release still calls, and returns one more column. The comments at
-- `small_payloads` apply.
create function hookgate.small_deliveries(ids uuid[], retentions text[], largest integer)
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
           d.provider_id, d.event_type, d.ordering_key, d.version, d.batch || '[]', d.data_key, d.method, s.tenant,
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
