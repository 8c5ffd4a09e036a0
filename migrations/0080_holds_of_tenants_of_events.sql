-- Why: a release from before 0079 reads no tenants from events, so its retention would delete what such a tenant's hold covers.
-- Locks taken: access exclusive on `sources` and `processes`. No table is rewritten.
-- Safe with the previous release: yes. While such a hold lasts, it applies it to every tenant of the source.

set local lock_timeout = '2s';

-- The `former_tenants` that the source never had. They are there only so that earlier releases heed their holds.
alter table hookgate.sources add column held_tenants text[] not null default '{}';
alter table hookgate.processes add column knows_tenants boolean not null default false;

create function hookgate.widen_holds() returns void language sql as $$
  with lacking as (
    select s.id, array(select l.tenant from hookgate.legal_holds l where l.released_at is null and l.tenant is not null
                       except select unnest(s.former_tenants || s.tenant)) as tenants
      from hookgate.sources s where s.tenant_place is not null
  )
  update hookgate.sources s
     set former_tenants = s.former_tenants || l.tenants, held_tenants = array_remove(s.held_tenants || l.tenants, s.tenant)
    from lacking l where l.id = s.id and (l.tenants <> '{}' or s.tenant = any(s.held_tenants))
$$;

select hookgate.widen_holds();
