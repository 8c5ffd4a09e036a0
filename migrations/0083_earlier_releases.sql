-- Why: an earlier release would send a test event like a real one, take a bulk replay beyond its plan, and match no source to a
--   list in `from`.
-- Locks taken: access exclusive on `workers` and `bulk_replays`, and share row exclusive on `sources`, `handlers` and
--   `subscriptions`, briefly.
-- Safe with the previous release: yes. It holds test events for approval, and shows why it leaves a newer replay waiting.

set local lock_timeout = '2s';

update hookgate.deliveries set sender = sender || '{"asks_approval": true}'
 where id = any(array(select (detail ->> 'delivery')::uuid from hookgate.audit where action = 'source.test'));

create function hookgate.check_test_events() returns trigger language plpgsql as $$
declare
  ids text;
begin
  -- A test event is audited, then looks for such workers, and is then stored. So one of the two sees the other.
  lock table hookgate.audit in share mode;
  select string_agg(' --id ' || (a.detail ->> 'delivery'), '' order by a.id) into ids
    from hookgate.audit a
   where case when a.action = 'source.test'
              then coalesce((select d.erased_at is null from hookgate.deliveries d where d.id = (a.detail ->> 'delivery')::uuid),
                            a.at > now() - interval '10 seconds') end;
  if ids is not null then
    raise 'this release would pass test events on as real ones: with the newer one, first run `hookgate erase --unfinished%`', ids;
  end if;
  return null;
end
$$;

alter table hookgate.workers add column keeps_plans boolean not null default false;

create trigger check_test_events after insert on hookgate.workers for each row
  when (not new.heeds_asking and new.leased_until is null) execute function hookgate.check_test_events();

alter table hookgate.bulk_replays add column is_guarded boolean not null default false;

create function hookgate.check_replay_plan() returns trigger language plpgsql as $$
begin
  raise 'only a newer release of hookgate keeps to the plan of replay %: upgrade, or cancel it and start it again', new.id;
end
$$;

create trigger check_replay_plan before update of cursor on hookgate.bulk_replays for each row
  when (old.is_guarded and current_setting('hookgate.keeps_plan', true) is distinct from 'on')
  execute function hookgate.check_replay_plan();

-- Earlier releases log only the code of that error, but they show a replay's reason.
create function hookgate.explain_waiting_replays() returns trigger language plpgsql as $$
declare
  note constant text := '[waits for a newer release: upgrade, or cancel it and start it again] ';
  waits constant boolean := (select not bool_or(keeps_plans) from hookgate.workers where leased_until is null);
begin
  update hookgate.bulk_replays
     set reason = case when waits then concat(note, reason) else nullif(substr(reason, length(note) + 1), '') end
   where is_guarded and state in ('running', 'paused') and waits <> starts_with(coalesce(reason, ''), note);
  return null;
end
$$;

create trigger explain_at_start after insert on hookgate.workers for each row
  when (new.leased_until is null) execute function hookgate.explain_waiting_replays();
create trigger explain_at_end after delete on hookgate.workers for each row
  when (old.keeps_plans) execute function hookgate.explain_waiting_replays();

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
