-- Why: erasures, legal holds and pauses select by tenant, and tokens can be confined to one.
-- Locks taken: `erasures`, `legal_holds`, `sources` and `subscriptions` exclusively, while a constraint is checked or an
--   index is built on their few rows.
-- Safe with the previous release: yes, because it adds tables, and columns that are null or constant. That release takes
--   the hold of a tenant or template for a hold of every source, and can't advance the erasure of one. When it starts or
--   changes a pause, it ends the effect of a tenant's pause, until this release does either.

set local lock_timeout = '2s';

-- `source` is null in the hold of a template, because the previous release would not extend it to the endpoints.
alter table hookgate.legal_holds
    add column tenant text,
    add column template integer,
    add check (source is null or template is null);

-- The previous release knows no tenants and templates. So that it finds nothing to erase, `source` is 0 and not null in
-- the erasure of a whole tenant. So that it does not call that work done, the cursor can't pass `reach`, which only a
-- release that knows them raises. `reach` is null in an erasure that every release understands.
alter table hookgate.erasures
    add column tenant text,
    add column reach uuid,
    add constraint erasures_tenant_check check (tenant is null or source is not null and reach is not null),
    add constraint erasures_need_a_release_that_knows_tenants
        check (cursor <= reach and (state <> 'done' or reach = 'ffffffff-ffff-ffff-ffff-ffffffffffff') or reach is null);

create table hookgate.tenant_pauses (
    tenant text primary key,
    paused_at timestamptz not null default now(),
    paused_by text not null,
    paused_reason text
);

-- For an endpoint: whether `tenant_pauses` has its tenant. It is kept here so that the lock on this row orders a pause
-- with a new subscription of the endpoint.
alter table hookgate.sources add column tenant_paused boolean not null default false;

-- Pauses are listed and resolved without reading the endpoints that have none.
create index sources_paused on hookgate.sources (id) where paused_at is not null or tenant_paused;
create index subscriptions_paused on hookgate.subscriptions (id) where paused_at is not null or paused and parent is not null;

create table hookgate.tenant_tokens (
    id bigint generated always as identity primary key,
    tenant text not null,
    name text not null,
    role text not null check (role in ('read', 'operate')),
    -- The token's SHA-256.
    hash bytea not null unique check (octet_length(hash) = 32),
    created_at timestamptz not null default now(),
    created_by text not null,
    expires_at timestamptz not null,
    revoked_at timestamptz
);
create index tenant_tokens_of_tenant on hookgate.tenant_tokens (tenant, id);
create index tenant_tokens_expiry on hookgate.tenant_tokens (expires_at);

-- The tenants that a source of the file had before. Their legal holds go on covering it.
alter table hookgate.sources add column former_tenants text[] not null default '{}';
create index sources_with_former_tenants on hookgate.sources (id) where former_tenants <> '{}';
