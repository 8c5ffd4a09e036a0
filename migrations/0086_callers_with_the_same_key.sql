-- Why: two customers with different API keys may choose the same idempotency key for different requests. Only the condition that
--   selects `known` differs from the function of 0074.
-- Locks taken: none on tables.
-- Safe with the previous release: yes, because it never passes `anchor` together with `rotates`, and so gets the same results as before.

create or replace function hookgate.claim_request(
  r hookgate.proxied,
  out id uuid, out state text, out status smallint, out answer bytea, out location text, out downstream uuid, out hold bigint,
  out was_owner uuid, out was_until timestamptz, out ago double precision, out is_done boolean, out is_former boolean,
  out generation integer
)
language plpgsql
as $$
declare
  known hookgate.proxy_keys;
  decided hookgate.proxy_holds;
  moment timestamptz;
  is_open boolean;
  is_own boolean;
  is_held boolean;
  is_passed_alike boolean;
  kindred uuid[];
  has_live_kin boolean;
begin
  -- A gateway that was frozen does not know yet that an approval has been added. It gets the guards and their version.
  select p.version, convert_to(p.guards::text, 'UTF8') into id, answer
  from hookgate.proxies p where p.name = r.proxy and p.version is distinct from r.guards_seen;
  if found then
    state := 'stale';
    is_former := false;
    return;
  end if;
  perform pg_advisory_xact_lock(('x' || left(replace(r.name::text, '-', ''), 16))::bit(64)::bigint);
  moment := clock_timestamp();
  is_former := false;
  generation := 0;
  downstream := r.downstream;

  -- Most requests are new, and skip all of this.
  if exists (select from hookgate.proxy_keys k where k.name = r.name or k.id = r.id or k.twin = r.twin) then
    perform hookgate.retire_keys(r.name, array_agg(k.id))
    from hookgate.proxy_keys k where k.name = r.name and k.lapses_at <= moment having count(*) > 0;
    -- The API may still know the key of the earlier work.
    select coalesce(max(k.generation) + 1, 0) into generation from hookgate.proxy_keys k where k.name = r.name and k.caller is null;
    if generation > 0 then
      r.downstream := md5(r.downstream || ' ' || generation)::uuid;
      downstream := r.downstream;
    end if;

    -- A derived key names the thing itself. Its caller can't choose another, so a refusal must not keep it: not from a corrected
    -- request, and not for long from the same one, whose cause may pass. In a row of an earlier release, 409 and 410 may mean done.
    delete from hookgate.proxy_keys k
    where (k.name = r.name and k.scope = r.scope and k.host is not distinct from r.host
           or k.name is null and (k.id = r.id or k.twin = r.twin))
      and (k.expires_at <= moment
           -- Any 404 may have been a router's.
           or k.status = 404 and not k.is_done and k.received_at < moment - interval '1 minute'
           or r.is_derived and coalesce(not k.is_done, k.status between 400 and 499 and k.status not in (409, 410))
              and (coalesce(k.caller <> r.caller, k.id <> r.id) or k.fingerprint <> r.fingerprint or k.answer is null
                   or k.due_at <= moment or k.status = 402 or k.received_at < moment - interval '1 minute'));

    -- The caller's own row comes first, and otherwise that of another who may be the same. No two choose one random key.
    select k.* into known from hookgate.proxy_keys k
    where k.name is null and (k.id = r.id or k.twin = r.twin)
       or k.name = r.name and r.scope in (k.scope, k.moved_to)
          and ((k.caller, k.context) = (r.caller, r.context)
               or (k.status is not null or k.began_at is not null or k.lease_until > moment)
                  and (r.is_random or coalesce(k.host = r.host, true))
                  and (k.caller = r.caller or k.anchor = r.anchor
                       -- Other credentials may be a refreshed token. But a different request with a different anchor is another caller's.
                       or r.rotates and (r.is_derived or k.fingerprint = r.fingerprint
                                         or r.anchor is null and (r.is_random or coalesce(k.account = r.account, true)))))
    order by coalesce((k.caller, k.context) = (r.caller, r.context), k.id = r.id) desc, k.lease_until is distinct from 'infinity' desc,
             (k.holder = r.holder) is true desc limit 1;

    -- A decision takes the same lock. A finished or running key is not locked, so that a replay or a rival writes nothing, and a batch
    -- of responses never waits for a batch of claims.
    if known.status is null and (known.lease_until <= moment or known.lease_until = 'infinity') then
      kindred := hookgate.lock_kin(known.id);
      perform from hookgate.proxy_keys k where k.id = known.id and k.owner is not distinct from known.owner for update;
      if found and known.lease_until = 'infinity' then
        perform hookgate.doubt_parked(known.id, known.owner);
        -- It was approved while the API was still working, and nobody has heard how that ended.
        update hookgate.proxy_keys k
        set owner = gen_random_uuid(), began_at = coalesce(k.received_at, h.held_at), lease_until = k.open_until, open_until = null, listener = null,
            due_at = null, expires_at = null
        from hookgate.proxy_holds h
        where k.id = known.id and h.attempt = k.owner and h.decision = 'approved' and k.open_until between h.decided_at and moment;
      elsif not found then
        state := 'running';
        return;
      end if;
      select k.* into known from hookgate.proxy_keys k where k.id = known.id;
      moment := clock_timestamp();
    end if;
  end if;

  if known.id is not null then
    id := known.id;
    is_former := known.name is null;
    downstream := known.downstream;
    is_open := coalesce(known.open_until > moment, false);
    is_own := coalesce((known.caller, known.context) = (r.caller, r.context), known.id = r.id)
              -- A renewed JWT gets no stored response, but may go on: the API verifies it.
              or known.status is null and ((known.holder, known.context) = (r.holder, r.context)) is true;
    if known.status is null and known.lease_until > moment and known.lease_until <> 'infinity' then
      state := case when known.fingerprint <> r.fingerprint and is_own then 'reused' else 'running' end;
    -- A hold belongs to the key, since tokens are renewed while a person decides.
    elsif not is_own and (known.lease_until is distinct from 'infinity' or is_former
                          or (known.account, known.context) is distinct from (r.account, r.context)) then
      state := 'other_caller';
    elsif known.lease_until = 'infinity' then
      select h.id, h.decision, h.decided_at, h.why into decided.id, decided.decision, decided.decided_at, decided.why
      from hookgate.proxy_holds h where h.attempt = known.owner;
      hold := decided.id;
      -- One request may have a hold for each of its tokens. They share their doubts, and the result.
      select coalesce(decided.why, max(h.why)), bool_or(coalesce(h.decision, 'approved') = 'approved') is true
      into decided.why, has_live_kin
      from hookgate.proxy_keys k join hookgate.proxy_holds h on h.attempt = k.owner where k.id = any(kindred);
      if exists (select from hookgate.proxy_keys k where k.id = any(kindred) and k.lease_until is distinct from 'infinity')
         or is_former and exists (select from hookgate.proxy_keys k
                                  where k.twin = r.twin and k.id <> known.id and (k.expires_at <= moment) is not true) then
        state := 'other_caller';
      elsif known.fingerprint = r.fingerprint then
        state := case when decided.decision is null and decided.why is null then 'held'
                      when decided.decision = 'approved' and is_open then 'open'
                      when decided.decision = 'approved' and is_own then 'approved'
                      -- Nothing shows that the approval is this caller's, so it gets a hold of its own.
                      when decided.decision = 'approved' then 'beside'
                      when decided.why is null and has_live_kin then 'other_caller'
                      when decided.why is null then 'rejected'
                      else 'uncertain' end;
      elsif decided.why is null
        and decided.decision in ('expired', 'rejected')
        and not has_live_kin
        and (not r.is_derived or r.body is not null
             or not exists (select from hookgate.proxy_holds h
                            where h.key = any(kindred || known.id) and h.decision = 'rejected' and h.request is not null)
                and decided.decision = 'expired') then
        -- Nothing was sent under this key, so a corrected request may use it. A derived key names the very thing that a person has
        -- rejected, so only a request that is held again may.
        state := 'new';
        downstream := r.downstream;
      else
        state := case when decided.decision = 'approved' then 'approved_otherwise' else 'reused' end;
      end if;
    elsif known.fingerprint <> r.fingerprint then
      state := 'reused';
    elsif known.status is not null then
      state := case when known.answer is not null and known.due_at > moment then 'finished' else 'gone' end;
      status := known.status;
      answer := case state when 'finished' then known.answer end;
      location := known.location;
      is_done := known.is_done;
    else
      -- The API can't recognise, or find, a key that the earlier attempt did not give it.
      is_passed_alike := is_former or known.passed_as is not distinct from r.passed_as;
      state := case when is_passed_alike and known.began_at + make_interval(secs => r.memory) > moment then 'again'
                    -- While the database was away, no gateway could note that it still listens.
                    when r.looks_up and pg_postmaster_start_time() > greatest(known.received_at, moment - interval '15 seconds')
                         and not is_former then 'running'
                    when is_passed_alike and r.looks_up then 'doubt'
                    when is_open then 'open'
                    else 'uncertain' end;
    end if;

    if state in ('approved', 'new') then
      -- Of the holds that one request has under several tokens, only one is ever used.
      delete from hookgate.proxy_keys k where k.id = any(kindred);
    end if;
    if state in ('approved', 'again', 'doubt') then
      update hookgate.proxy_keys k
      set owner = r.owner, lease_until = moment + make_interval(secs => r.lease), began_at = coalesce(k.began_at, moment),
          due_at = null, expires_at = null, hold_for = make_interval(secs => r.hold_for),
          passed_as = case when state = 'approved' then r.passed_as else k.passed_as end,
          caller = case when state = 'approved' and not is_former then r.caller else k.caller end,
          twin = coalesce(k.twin, (select r.twin where not exists (select from hookgate.proxy_keys t where t.twin = r.twin))),
          listener = case when state = 'doubt' then k.listener end, open_until = case when state <> 'approved' then k.open_until end
      where k.id = known.id;
      was_owner := known.owner;
      generation := known.generation;
      was_until := case when state = 'approved' then known.expires_at else known.lease_until end;
      ago := case when not is_open then extract(epoch from moment - was_until) end;
    end if;
    if state = 'new' then
      delete from hookgate.proxy_keys k where k.id = known.id;
    elsif state <> 'beside' then
      return;
    end if;
    is_former := false;
  end if;

  is_held := r.body is not null or state is not distinct from 'beside';
  -- Earlier releases look for `id` and `twin`. Another host or operation may have taken those, and an earlier release at this moment.
  foreach id in array array[r.id, r.spare, gen_random_uuid()] loop
    insert into hookgate.proxy_keys (id, fingerprint, owner, lease_until, began_at, tenant, operation, key, downstream, hold_for, twin,
                                     name, scope, host, caller, context, account, holder, sealed_as, received_at, keep_for,
                                     anchor, kin, generation, passed_as)
    values (id, r.fingerprint, r.owner,
            case when is_held then 'infinity' else moment + make_interval(secs => r.lease) end,
            case when not is_held then moment end, r.proxy, r.route, r.request, downstream, make_interval(secs => r.hold_for),
            case when not exists (select from hookgate.proxy_keys k where k.twin = r.twin and k.name is not null) then r.twin end,
            r.name, r.scope, r.host, r.caller, r.context, r.account, r.holder, nullif(r.id, id), moment,
            make_interval(secs => r.keep_for), r.anchor, case when state = 'beside' then coalesce(known.kin, known.id) end,
            generation, r.passed_as)
    on conflict do nothing;
    exit when found;
    if exists (select from hookgate.proxy_keys k where k.name is null and (k.id = r.id or k.twin = r.twin)) then
      state := 'running';
      return;
    end if;
  end loop;
  state := case when not found then 'running' when is_held then 'held' else 'claimed' end;
  if state = 'held' then
    insert into hookgate.proxy_holds as h (id, key, attempt, proxy, route, request, body, downstream, expires_at, sealed_as, run, why)
    values (nextval('hookgate.holds_id_seq'), id, r.owner, r.proxy, r.route, r.request, r.body, downstream,
            moment + make_interval(secs => r.hold_for), nullif(r.id, id), hookgate.database_run(), decided.why)
    returning h.id into hold;
    state := case when decided.why is null then 'held' else 'uncertain' end;
  end if;
end
$$;
