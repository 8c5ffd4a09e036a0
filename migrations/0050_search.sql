-- Why: searches and traffic counts read every delivery, which takes minutes at ten million.
-- Locks taken: `erasures` exclusively, for a moment. Maintenance builds the indexes of closed days later.
-- Safe with the previous release: yes, because it adds only a function, tables and a column with a constant default.
--   Postgres keeps the indexes current, and maintenance finds out by itself which sums another process has outdated.

set local lock_timeout = '2s';

-- One step of an erasure can now cover a month. It is repeated if a late delivery has raised this number meanwhile.
alter table hookgate.erasures add column rescans bigint not null default 0;

-- The hashes of a delivery's event ids and ordering keys, by which closed days are indexed. Indexes hold its results, so
-- never change it. The cost keeps the planner from calling it for each row instead of using the index.
create function hookgate.search_terms(provider_id text, ordering_key text, batch jsonb, handler_keys jsonb)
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

-- Lets one gateway at a time begin to build an index.
create table hookgate.index_builds (
    one boolean primary key default true check (one),
    reserved_until timestamptz not null default '-infinity'
);
insert into hookgate.index_builds default values;

-- The hours whose deliveries are summed up. An hour is a range of delivery ids.
create table hookgate.summed_hours (
    first uuid primary key,
    below uuid not null,
    day date not null,
    -- What readers compare before they trust the hour: its partitions, late deliveries and restores.
    basis text not null default '',
    -- The numbers of its deliveries, duplicates and attempts. The hour is summed up again when they change.
    counts bigint[] not null default '{}',
    -- Postgres' counters of writes to its day. While they stand still, the rows are seldom counted.
    writes bigint not null default -1,
    -- The locations of handlers' ordering keys when it was checked, as a hash, and whether a delivery lacked such a key.
    key_places text not null default '',
    has_unread_keys boolean not null default true,
    checked_at timestamptz not null default '-infinity'
);

-- Each count is stored twice: by the minute (`grain` 60) and by the hour (3600). Endpoints count as their template.
create table hookgate.received_sums (
    hour uuid not null references hookgate.summed_hours on delete cascade,
    grain integer not null,
    at timestamptz not null,
    source integer not null,
    deliveries bigint not null,
    copies bigint not null,
    newest timestamptz not null,
    primary key (hour, grain, at, source)
);

create table hookgate.handled_sums (
    hour uuid not null references hookgate.summed_hours on delete cascade,
    grain integer not null,
    at timestamptz not null,
    handler integer not null,
    done bigint not null,
    failed bigint not null,
    delayed bigint not null,
    -- The sum and the maximum of the delays of the `delayed` attempts, in seconds.
    delay double precision,
    longest_delay double precision,
    primary key (hour, grain, at, handler)
);
