-- Why: a product needs an endpoint and a secret for each of its customers, made at run time from a template in the file.
-- Locks taken: `sources` and `subscriptions` exclusively, while their new indexes are built. Both have one row for each
--   source or subscription of the file.
-- Safe with the previous release: yes, because it adds tables, a view, and columns that are null or have a constant default.
--   The previous release answers 404 for an endpoint, so create none until every gateway is upgraded.

set local lock_timeout = '2s';

-- An endpoint is a source named `TEMPLATE.ID`, so receipts, lanes and keys never cross endpoints. Its `retention`,
-- `on_conflict` and `weight` are those of its template's row.
alter table hookgate.sources
    add column is_template boolean not null default false,
    add column template integer references hookgate.sources (id);
create index sources_in_file on hookgate.sources (id) where template is null;
create index sources_of_template on hookgate.sources (template, name) where template is not null;
create index sources_by_bytes on hookgate.sources (name collate "C") where template is not null;
create index sources_of_tenant on hookgate.sources (tenant, id) where tenant is not null;

-- An endpoint's subscription has only an id and its own pause. Its settings are those of `parent`, the template's
-- subscription, so that a change of a handler writes one row however many endpoints there are.
alter table hookgate.subscriptions add column parent integer references hookgate.subscriptions (id);
create index subscriptions_in_file on hookgate.subscriptions (handler, id) where parent is null;
create index subscriptions_of_parent on hookgate.subscriptions (parent) where parent is not null;

-- Subscriptions with the settings that apply to them. `offset 0` forces a lookup by id: a join that was planned while the
-- table was small would read all of it.
create view hookgate.routes as
select u.id, u.source, u.handler, u.parent, p.patterns, p.ordering, p.class, p.routing, p.active,
       u.paused or p.paused as paused, u.paused_at, u.paused_by, u.paused_reason
  from hookgate.subscriptions u
 cross join lateral (select patterns, ordering, class, routing, active, paused from hookgate.subscriptions
                      where id = coalesce(u.parent, u.id) offset 0) p;

create table hookgate.endpoints (
    source integer primary key references hookgate.sources (id),
    -- From `endpoint_changes`. A gateway reads the rows whose version is above the last one that it has seen.
    version bigint not null,
    -- A deleted endpoint keeps its row, so that gateways learn of the deletion.
    state text not null check (state in ('enabled', 'disabled', 'deleted')),
    metadata jsonb not null default '{}',
    -- The URL's key, the secrets and the credentials for repair, sealed together.
    key_id bytea check (octet_length(key_id) = 8),
    sealed bytea,
    -- What may be shown of the secrets: their numbers, when each was added, and when it expires.
    secrets jsonb not null default '[]',
    has_repair boolean not null default false,
    created_at timestamptz not null default now(),
    changed_at timestamptz not null default now(),
    check ((sealed is null) = (state = 'deleted') and (sealed is null) = (key_id is null))
);
create unique index endpoints_version on hookgate.endpoints (version);
create index endpoints_not_enabled on hookgate.endpoints (state) where state <> 'enabled';

-- A change of endpoints locks this row until it commits, so versions become visible in ascending order.
create table hookgate.endpoint_changes (
    one boolean primary key default true check (one),
    version bigint not null default 0
) with (fillfactor = 10);
insert into hookgate.endpoint_changes default values;
