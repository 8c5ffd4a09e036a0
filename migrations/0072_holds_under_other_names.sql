-- Why: a release from before 0066 knows no other names of a source, so its retention would delete what a hold covers there.
-- Locks taken: access exclusive on `legal_holds`, which is small. No table is rewritten.
-- Safe with the previous release: yes. It heeds the copies and lists them, and they end with the hold that it releases.

set local lock_timeout = '2s';

-- The hold that this row is a copy of, under another name of its source. A copy's id is negative.
alter table hookgate.legal_holds add column copy_of bigint references hookgate.legal_holds on delete cascade;

create function hookgate.copy_holds() returns void language sql as $$
  insert into hookgate.legal_holds
         (id, copy_of, source, template, made_at, made_by, reason, filter, event, ordering_key, ids, after, last, tenant)
         overriding system value
  select -((l.id << 31) + s.id), l.id, case when not s.is_template then s.id end, case when s.is_template then s.id end,
         l.made_at, l.made_by, l.reason, l.filter, l.event, l.ordering_key, l.ids, l.after, l.last, l.tenant
    from hookgate.legal_holds l join hookgate.sources s on coalesce(l.source, l.template) = any(s.aliases)
   where l.released_at is null and l.copy_of is null and s.aliases <> '{}' order by 1
      on conflict do nothing
$$;

create function hookgate.release_copies() returns trigger language plpgsql as $$
begin
  update hookgate.legal_holds set released_at = new.released_at, released_by = new.released_by where copy_of = new.id;
  return null;
end
$$;

create trigger release_copies after update of released_at on hookgate.legal_holds
   for each row when (new.copy_of is null) execute function hookgate.release_copies();

select hookgate.copy_holds();
