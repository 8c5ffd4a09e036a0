-- Why: `former_selections`, `readings` and `treatments` each recorded which setting applied when. One table replaces them.
-- Locks taken: access exclusive on those three tables, while their rows are copied. They have a few rows for each source and
--   handler of the configuration file.
-- Safe with the previous release: yes, because their names remain as updatable views. Both releases read and write the same
--   rows, so either can finish a scan that the other began. The next release can drop the views.

set local lock_timeout = '2s';

lock table hookgate.former_selections, hookgate.readings, hookgate.treatments in access exclusive mode;

create table hookgate.config_revisions (
  id            bigint generated always as identity primary key,
  kind          text not null,
  name          text,                            -- of the source or handler
  config_hash   bigint unique,                   -- listed in `processes.marks` by each process that uses the revision
  began_at      timestamptz,                     -- when it last came into use
  ended_at      timestamptz,                     -- when a filter was replaced, or the scan for an extraction rule began
  is_closed     boolean not null default false,  -- out of use, and kept only to recognise a rollback
  has_conflict  boolean not null default false,  -- it is open, and so is another revision of the same kind and name

  -- Kind `filter`: which events a handler used to take. Its current filter is in `handlers`.
  handler       integer,
  filter        jsonb,                           -- [from, events, when]
  is_reverted   boolean,                         -- replaced by an automatic revert, not by a start or reload

  -- Kind `extraction`: where a source finds an event's type, ordering key and version.
  provider      text,
  keys          text,                            -- empty for the provider's default
  versions      text,                            -- empty for the provider's default
  has_own_key   boolean not null default false,  -- the source sets `ordering_key`
  cursor        uuid not null default '00000000-0000-0000-0000-000000000000',  -- the last delivery that was scanned

  -- Kinds `order`, `script` and `source`: skip rules, which can end a job without running it.
  rule_hash     bigint,                          -- equal for rules that skip the same events
  script        uuid,                            -- as in `attempts`
  release       bigint,
  replaced_at   timestamptz,                     -- when a newer rule last replaced it

  constraint has_columns_of_kind check (
    case kind
      when 'filter' then num_nulls(handler, filter, is_reverted, ended_at) = 0 and is_closed
      when 'extraction' then num_nulls(name, config_hash, began_at, provider, keys, versions) = 0
      else num_nulls(name, config_hash, began_at, rule_hash, release) = 0
    end)
);
create index config_revisions_by_name on hookgate.config_revisions (name, kind);
create index config_revisions_by_handler on hookgate.config_revisions (handler) where kind = 'filter';
create index conflicting_config_revisions on hookgate.config_revisions (name, kind) where has_conflict;

comment on table hookgate.config_revisions is
  'The history of the settings that can keep an event from a handler. It is used to find such events after a rollback.';

insert into hookgate.config_revisions (kind, handler, filter, ended_at, is_reverted, is_closed)
select 'filter', handler, selection, ended_at, is_taken_back, true from hookgate.former_selections order by id;

insert into hookgate.config_revisions
       (kind, config_hash, name, provider, keys, versions, has_own_key, began_at, ended_at, has_conflict, cursor)
select 'extraction', mark, source, provider, keys, versions, has_own_key, began_at, ended_at, has_rival, cursor
  from hookgate.readings;

insert into hookgate.config_revisions
       (kind, config_hash, name, rule_hash, script, release, began_at, is_closed, has_conflict, replaced_at)
select aspect, mark, name, setting, script, release, began_at, is_ended, has_rival, left_at from hookgate.treatments;

drop table hookgate.former_selections, hookgate.readings, hookgate.treatments;

-- Postgres writes through simple views, and applies their column defaults:
-- https://www.postgresql.org/docs/current/sql-createview.html#SQL-CREATEVIEW-UPDATABLE-VIEWS
create view hookgate.former_selections as
select id, handler, filter as selection, ended_at, is_reverted as is_taken_back, kind, is_closed
  from hookgate.config_revisions where kind = 'filter';
alter view hookgate.former_selections alter column kind set default 'filter';
alter view hookgate.former_selections alter column is_closed set default true;

create view hookgate.readings as
select config_hash as mark, name as source, provider, keys, versions, began_at, has_conflict as has_rival, ended_at, cursor,
       has_own_key, kind
  from hookgate.config_revisions where kind = 'extraction';
alter view hookgate.readings alter column kind set default 'extraction';
-- The previous release runs `set cursor = default`. Unlike an insert, an update does not fall back to the table's default.
alter view hookgate.readings alter column cursor set default '00000000-0000-0000-0000-000000000000';

create view hookgate.treatments as
select config_hash as mark, kind as aspect, name, rule_hash as setting, script, release, began_at, is_closed as is_ended,
       has_conflict as has_rival, replaced_at as left_at
  from hookgate.config_revisions where kind in ('order', 'script', 'source');

comment on view hookgate.former_selections is 'The filters in config_revisions. Only the previous release uses this view.';
comment on view hookgate.readings is 'The extraction rules in config_revisions. Only the previous release uses this view.';
comment on view hookgate.treatments is 'The skip rules in config_revisions. Only the previous release uses this view.';

-- Running gateways may use another role than this migration, and must not lose access. They use `selection_gaps` in the
-- same statements, so copy its privileges.
do $$
declare
  given record;
begin
  for given in
    select a.privilege_type, case a.grantee when 0 then 'public' else a.grantee::regrole::text end as grantee
      from pg_class c, aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) a
     where c.oid = 'hookgate.selection_gaps'::regclass
       and pg_get_userbyid(a.grantee) <> current_user
  loop
    execute format(
      'grant %s on hookgate.config_revisions, hookgate.former_selections, hookgate.readings, hookgate.treatments to %s',
      given.privilege_type, given.grantee);
  end loop;
end $$;
