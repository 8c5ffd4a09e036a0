-- Why: erasures, legal holds and pauses select by tenant, and tokens can be confined to one.
-- Locks taken: `erasures` and `legal_holds` exclusively, while a constraint is checked on their few rows.
-- Safe with the previous release: yes, because it adds tables and nullable columns. That release takes the hold of a
--   tenant or template for a hold of every source, and can't advance the erasure of one.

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
