-- Why: a proxy claims each changing request under its key, stores the response, and lets a person decide on some requests.
-- Locks taken: none on existing tables.
-- Safe with the previous release: yes, it neither reads nor writes these tables.

-- The table of the crate hookgate-idempotency, with two more columns. It is in this schema, so that a proxy needs no other privilege, and
-- an application that uses the crate in the same database neither lists nor purges these keys.
--
-- A key has one more state than there: it is *parked* while lease_until is infinity. Then the hold whose `attempt` is the key's `owner`
-- says what becomes of it.
create table hookgate.proxy_keys (
  id           uuid primary key,                 -- hash of the caller, the proxy and the key
  fingerprint  bytea not null check (octet_length(fingerprint) = 16),
  owner        uuid,
  lease_until  timestamptz,
  began_at     timestamptz,
  tenant       text,                             -- the proxy's name
  operation    text,                             -- the route's name
  key          text,                             -- method, target and key as JSON. Sealed as errors are
  status       smallint,
  answer       bytea,                            -- the number of its data key in four bytes, or 0; then the response
  location     text,                             -- sealed as errors are
  due_at       timestamptz,
  expires_at   timestamptz,
  downstream   uuid,
  hold_for     interval,                         -- how long a person has to decide. Null: for ever
  twin         uuid                              -- hash of the request or of its derived key, if no other caller may send the same
) with (fillfactor = 90, autovacuum_vacuum_scale_factor = 0.02);

create index proxy_keys_due on hookgate.proxy_keys (due_at) where due_at is not null;
create index proxy_keys_unresolved on hookgate.proxy_keys (began_at) where began_at is not null;
create unique index proxy_keys_twin on hookgate.proxy_keys (twin) where twin is not null;

-- A request that waits for a person, and the decision. An undecided row counts only while its attempt owns the unfinished key.
create table hookgate.proxy_holds (
  id          bigint primary key,                -- from the sequence of `holds`, so that a number names one hold
  key         uuid not null,                     -- the id in proxy_keys
  attempt     uuid not null unique,
  proxy       text not null,
  route       text,
  request     text,                              -- as proxy_keys.key. This and the body are null once they have expired
  body        bytea,                             -- stored as proxy_keys.answer is. Only before the first attempt
  downstream  uuid not null,
  why         text,                              -- null: the request was never sent
  held_at     timestamptz not null default clock_timestamp(),
  expires_at  timestamptz,
  alerted_at  timestamptz,
  decision    text check (decision in ('approved', 'confirmed', 'rejected', 'expired')),
  decided_at  timestamptz,
  decided_by  text,
  reason      text,
  check ((decision is null) = (decided_at is null) and (decision is null) = (decided_by is null))
);

create index proxy_holds_open on hookgate.proxy_holds (id) where decision is null;
create index proxy_holds_decided on hookgate.proxy_holds (decided_at) where decision is not null;

-- The crate's function for this table; a test compares the two. It waits for locks as long as its session does, because no transaction
-- holds one of these keys while a request runs.
create function hookgate.claim_keyed(
  _id uuid, _fingerprint bytea, _owner uuid, _lease double precision, _memory double precision,
  _tenant text, _operation text, _key text, _downstream uuid,
  out state text, out status smallint, out answer bytea, out location text, out downstream uuid
)
language plpgsql
as $$
declare
  known hookgate.proxy_keys;
  moment timestamptz;
  sent uuid := _downstream;
  inherited_until timestamptz;
begin
  -- A row can disappear between the insert and the look at it. Three such rows in a row mean that others are at work.
  for attempt in 1..3 loop
    moment := clock_timestamp();
    insert into hookgate.proxy_keys (id, fingerprint, owner, lease_until, due_at, tenant, operation, key, downstream)
    values (_id, _fingerprint, _owner, moment + make_interval(secs => _lease),
            greatest(moment + make_interval(secs => _lease), inherited_until), _tenant, _operation, _key,
            case when _downstream is not null then sent end)
    on conflict (id) do nothing;
    if found then
      state := 'claimed';
      downstream := sent;
      return;
    end if;

    select k.* into known from hookgate.proxy_keys k where k.id = _id;
    continue when not found;

    if known.expires_at <= moment or (known.status is null and known.began_at is null and known.lease_until <= moment) then
      delete from hookgate.proxy_keys k
      where k.id = _id and (k.expires_at <= moment or (k.status is null and k.began_at is null and k.lease_until <= moment));
      -- A retry of a request that an operator has freed is still the same work.
      if found and _owner is not null and known.status is null and known.fingerprint = _fingerprint and known.due_at > moment then
        sent := coalesce(known.downstream, _id);
        inherited_until := known.due_at;
      end if;
      continue;
    end if;

    if known.fingerprint <> _fingerprint then
      state := 'reused';
    elsif known.status is not null and known.answer is not null and known.due_at > moment then
      state := 'finished';
      status := known.status;
      answer := known.answer;
    elsif known.status is not null then
      state := 'gone';
      location := known.location;
    elsif known.lease_until > moment then
      state := 'running';
    else
      state := 'uncertain';
      -- The other systems still remember the downstream key, so the handler may run again under it.
      if _owner is not null and known.began_at + make_interval(secs => _memory) > moment then
        -- An earlier release would send the id. Its caller is told to try again, and reaches a newer process in the end.
        if _downstream is null and known.downstream <> _id then
          state := 'running';
          return;
        end if;
        update hookgate.proxy_keys k
        set owner = _owner, lease_until = moment + make_interval(secs => _lease)
        where k.id = _id and k.status is null and k.lease_until <= moment and k.began_at is not null
        returning k.downstream into downstream;
        state := case when found then 'again' else 'running' end;
      end if;
    end if;
    return;
  end loop;
  state := 'running';
exception when lock_not_available then
  state := 'running';
end
$$;

-- Claims a key and begins its attempt, so that both take one commit. With a `_body`, a new request is parked for approval instead.
-- With `_looks_up`, an uncertain key is taken in the state 'doubt'. With `_is_derived`, the caller can't choose another key, so a
-- corrected request may take the key of one that the API refused.
--
-- If the key was uncertain or approved, `was_owner` and `was_until` let an attempt that sent nothing put it back.
create function hookgate.claim_proxied(
  _id uuid, _fingerprint bytea, _owner uuid, _lease double precision, _memory double precision,
  _proxy text, _route text, _request text, _downstream uuid, _twin uuid, _looks_up boolean, _hold_for double precision, _body bytea,
  _is_derived boolean,
  out state text, out status smallint, out answer bytea, out location text, out downstream uuid,
  out hold bigint, out was_owner uuid, out was_until timestamptz, out ago double precision
)
language plpgsql
as $$
declare
  known hookgate.proxy_keys;
  decided hookgate.proxy_holds;
  moment timestamptz := clock_timestamp();
begin
  -- Most requests are new, and their row is written once.
  if _body is null then
    insert into hookgate.proxy_keys (id, fingerprint, owner, lease_until, began_at, tenant, operation, key, downstream, hold_for, twin)
    values (_id, _fingerprint, _owner, moment + make_interval(secs => _lease), moment, _proxy, _route, _request, _downstream,
            make_interval(secs => _hold_for), _twin)
    on conflict do nothing;
    if found then
      state := 'claimed';
      downstream := _downstream;
      return;
    end if;
  end if;

  begin
    if _is_derived then
      -- 409 and 410 may mean that it was done before.
      delete from hookgate.proxy_keys k
      where (k.id = _id or k.twin = _twin) and k.status between 400 and 499 and k.status not in (409, 410)
        and (k.id <> _id or k.fingerprint <> _fingerprint or k.answer is null or k.due_at <= moment);
    end if;

    -- A decision takes the same lock. A finished or running key is not locked, so that a replay or a rival writes nothing, and a batch
    -- of responses never waits for a batch of claims.
    select k.* into known from hookgate.proxy_keys k
    where k.id = _id and k.status is null and (k.lease_until <= moment or k.lease_until = 'infinity') for update;
    moment := clock_timestamp();
    if known.lease_until = 'infinity' and coalesce(known.expires_at > moment, true) then
      select h.id, h.decision, h.why into decided.id, decided.decision, decided.why
      from hookgate.proxy_holds h where h.attempt = known.owner;
      hold := decided.id;
      if known.fingerprint = _fingerprint then
        state := case when decided.decision is null then 'held'
                      when decided.decision = 'approved' then 'approved'
                      when decided.why is null then 'rejected'
                      else 'uncertain' end;
        downstream := known.downstream;
      elsif decided.why is null
        and (decided.decision = 'expired' or (decided.decision = 'rejected' and (not _is_derived or _body is not null))) then
        -- Nothing was sent under this key, so a corrected request may use it. A derived key names the very thing that a person has
        -- rejected, so only a request that is held again may.
        delete from hookgate.proxy_keys k where k.id = _id;
      else
        state := 'reused';
      end if;
    end if;

    if state is null then
      select c.state, c.status, c.answer, c.location, c.downstream into state, status, answer, location, downstream
      from hookgate.claim_keyed(_id, _fingerprint, _owner, _lease, _memory, _proxy, _route, _request, _downstream) c;
      if state in ('again', 'uncertain') and known.id is null then
        -- The key became uncertain after the look at it, so nothing is known of the attempt before.
        raise lock_not_available;
      elsif state = 'uncertain' and _looks_up then
        state := 'doubt';
        downstream := known.downstream;
      end if;
    end if;

    if state in ('claimed', 'approved') and _twin is not null then
      delete from hookgate.proxy_keys k where k.twin = _twin and k.id <> _id and k.expires_at <= moment;
      if exists (select from hookgate.proxy_keys k where k.twin = _twin and k.id <> _id) then
        raise unique_violation;
      end if;
    end if;

    if state = 'claimed' and _body is not null then
      update hookgate.proxy_keys k set lease_until = 'infinity', due_at = null where k.id = _id;
      insert into hookgate.proxy_holds as h (id, key, attempt, proxy, route, request, body, downstream, expires_at)
      values (nextval('hookgate.holds_id_seq'), _id, _owner, _proxy, _route, _request, _body, _downstream,
              moment + make_interval(secs => _hold_for))
      returning h.id into hold;
      state := 'held';
    elsif state in ('claimed', 'approved', 'again', 'doubt') then
      update hookgate.proxy_keys k
      set owner = _owner, lease_until = moment + make_interval(secs => _lease), began_at = coalesce(k.began_at, moment),
          due_at = null, expires_at = null, hold_for = make_interval(secs => _hold_for),
          twin = case when k.began_at is null then _twin else k.twin end
      where k.id = _id;
      if state <> 'claimed' then
        was_owner := known.owner;
        was_until := case when state = 'approved' then known.expires_at else known.lease_until end;
        ago := extract(epoch from moment - was_until);
      end if;
    end if;
  exception
    when unique_violation then state := 'other_caller';
    when lock_not_available then state := 'running';
  end;
end
$$;
