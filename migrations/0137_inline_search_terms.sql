-- Why: today's deliveries are now indexed as they are recorded, and a call of a PL/pgSQL function would slow each insert.
-- Locks taken: none on tables. Maintenance adds the index to existing partitions later, without blocking writes.
-- Safe with the previous release: yes, because `search_terms` returns the same values, so existing indexes stay valid.

-- The terms of any delivery. The cost keeps the planner from calling it for each row instead of using the index.
create function hookgate.all_search_terms(provider_id text, ordering_key text, batch jsonb, handler_keys jsonb)
returns integer[] language plpgsql immutable cost 10000 as $$
declare
    terms integer[] := array[hashtext(provider_id), hashtext(ordering_key)];
    others jsonb := coalesce(jsonb_path_query_array(batch, '$[*].id') || jsonb_path_query_array(batch, '$[*].key'), '[]')
                    || coalesce(jsonb_path_query_array(handler_keys, '$.*[*]'), '[]');
begin
    for n in 0 .. jsonb_array_length(others) - 1 loop
        terms := terms || hashtext(others ->> n);
    end loop;
    return array_remove(terms, null);
end $$;

-- Postgres inlines this function, both in indexes and in queries. Indexes hold its results, so never change them.
create or replace function hookgate.search_terms(provider_id text, ordering_key text, batch jsonb, handler_keys jsonb)
returns integer[] language sql immutable as $$
    select case when batch is null and handler_keys is null
                then array_remove(array[hashtext(provider_id), hashtext(ordering_key)], null)
                else hookgate.all_search_terms(provider_id, ordering_key, batch, handler_keys) end
$$;
