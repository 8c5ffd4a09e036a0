-- Why: an earlier release would send a test event like a real one, take a bulk replay beyond its plan, and match no source to a
--   list in `from`.
-- Locks taken: access exclusive on `bulk_replays`, and share row exclusive on `sources`, `handlers` and `subscriptions`, briefly.
-- Safe with the previous release: yes. It holds test events for approval, and logs why it leaves a newer replay waiting.

set local lock_timeout = '2s';

update hookgate.deliveries set sender = sender || '{"asks_approval": true}'
 where id = any(array(select (detail ->> 'delivery')::uuid from hookgate.audit where action = 'source.test'));

alter table hookgate.bulk_replays add column is_guarded boolean not null default false;

create function hookgate.check_replay_plan() returns trigger language plpgsql as $$
begin
  raise 'only a newer release of hookgate keeps to the plan of replay %: upgrade, or cancel it and start it again', new.id;
end
$$;

create trigger check_replay_plan before update of cursor on hookgate.bulk_replays for each row
  when (old.is_guarded and current_setting('hookgate.keeps_plan', true) is distinct from 'on')
  execute function hookgate.check_replay_plan();

create index handlers_with_lists on hookgate.handlers (id) where sources like '%,%';

-- The handlers whose list in `from` matches a source of a file.
create function hookgate.listing(source integer) returns setof hookgate.handlers language sql stable as $$
  select h.* from hookgate.handlers h, hookgate.sources s
   where s.id = source and s.name not in ('hookgate', '@outbox') and h.sources like '%,%' and h.retired_at is null
     and s.name like any (string_to_array(translate(replace(h.sources, '_', chr(92) || '_'), '*', '%'), ', '))
$$;

create function hookgate.keep_listed() returns trigger language plpgsql as $$
begin
  update hookgate.subscriptions set active = true where id = new.id and handler in (select id from hookgate.listing(new.source));
  return null;
end
$$;

create constraint trigger keep_listed after update of active on hookgate.subscriptions initially deferred
   for each row when (old.active and not new.active and new.parent is null) execute function hookgate.keep_listed();

create function hookgate.check_listed() returns trigger language plpgsql as $$
declare
  missed text := (select min(h.name) from hookgate.listing(new.id) h
                   where not exists (select from hookgate.subscriptions where source = new.id and handler = h.id));
begin
  -- A restore from the archive adds sources that receive nothing. Only a gateway that declares its file has this lock.
  if missed is not null and exists (select from pg_locks where pid = pg_backend_pid() and mode = 'ExclusiveLock'
                                       and relation = 'hookgate.registry'::regclass) then
    raise 'only a newer release of hookgate can add the source %, because the handler % has it in a list', new.name, missed;
  end if;
  return null;
end
$$;

create constraint trigger check_listed after insert on hookgate.sources initially deferred
   for each row when (new.template is null) execute function hookgate.check_listed();
