-- Why: the gateway now decides what happens to a request whose key is already known (`crates/proxy/src/keys/decision.rs`). These
--   functions find, lock and insert keys. They replace `claim_request` and `first_headers`, which the next release can drop.
-- Locks taken: none on tables.
-- Safe with the previous release: yes. It still calls `claim_request`, which takes the same locks in the same order, and writes the
--   same rows.

-- Returns the row that request `r` repeats, or null. First removes the rows of its key that have expired.
-- Rows without a `name` were written before migration 0074, and are found by `id` or `twin`.
create function hookgate.find_proxy_key(r hookgate.proxied, _now timestamptz) returns hookgate.proxy_keys
language plpgsql
as $$
declare
  known hookgate.proxy_keys;
begin
  perform hookgate.retire_keys(r.name, array_agg(k.id))
  from hookgate.proxy_keys k where k.name = r.name and k.lapses_at <= _now having count(*) > 0;

  delete from hookgate.proxy_keys k
  where (k.name = r.name and k.scope = r.scope and k.host is not distinct from r.host
         or k.name is null and (k.id = r.id or k.twin = r.twin))
    and (k.expires_at <= _now
         -- A 404 may have come from a router during a deploy, so it expires after a minute.
         or k.status = 404 and not k.is_done and k.received_at < _now - interval '1 minute'
         -- A caller can't choose another derived key. So the API's rejection is replayed only for the same request from the same
         -- caller, and only for a minute. In rows without `is_done`, 409 and 410 may mean success.
         or r.is_derived and coalesce(not k.is_done, k.status between 400 and 499 and k.status not in (409, 410))
            and (coalesce(k.caller <> r.caller, k.id <> r.id) or k.fingerprint <> r.fingerprint or k.answer is null
                 or k.due_at <= _now or k.status = 402 or k.received_at < _now - interval '1 minute'));

  -- Prefer the caller's own row. Otherwise take a row with other credentials that may belong to the same caller.
  select k.* into known from hookgate.proxy_keys k
  where k.name is null and (k.id = r.id or k.twin = r.twin)
     or k.name = r.name and r.scope in (k.scope, k.moved_to)
        and ((k.caller, k.context) = (r.caller, r.context)
             or (k.status is not null or k.began_at is not null or k.lease_until > _now)
                -- Two callers never choose the same random key.
                and (r.is_random or coalesce(k.host = r.host, true))
                and (k.caller = r.caller or k.anchor = r.anchor
                     -- Other credentials may be a refreshed token. But a different request with a different anchor is another caller's.
                     or r.rotates and (r.is_derived or k.fingerprint = r.fingerprint
                                       or r.anchor is null and (r.is_random or coalesce(k.account = r.account, true)))))
  order by coalesce((k.caller, k.context) = (r.caller, r.context), k.id = r.id) desc,
           k.lease_until is distinct from 'infinity' desc,
           (k.holder = r.holder) is true desc
  limit 1;

  return known;
end
$$;

-- Inserts the row for request `r` and begins its attempt. If the request has a `body` to approve or a sibling, the row is parked
-- with a hold instead. `_why` says why that request may already have taken effect. `new_id` is null if a concurrent insert won.
create function hookgate.insert_proxy_key(
  r hookgate.proxied, _headers text[], _now timestamptz, _generation integer, _downstream uuid, _sibling uuid, _why text,
  out new_id uuid, out hold_id bigint
)
language plpgsql
as $$
declare
  is_held boolean := r.body is not null or _sibling is not null;
  candidate uuid;
begin
  -- The same key for another host or operation may have taken the usual id.
  foreach candidate in array array[r.id, r.spare, gen_random_uuid()] loop
    insert into hookgate.proxy_keys (
      id, sealed_as, name, scope, host, fingerprint, generation, kin,
      caller, context, account, holder, anchor, headers,
      tenant, operation, key, downstream, passed_as, owner, received_at,
      hold_for, keep_for,
      lease_until, began_at, twin)
    values (
      candidate, nullif(r.id, candidate), r.name, r.scope, r.host, r.fingerprint, _generation, _sibling,
      r.caller, r.context, r.account, r.holder, r.anchor, _headers,
      r.proxy, r.route, r.request, _downstream, r.passed_as, r.owner, _now,
      make_interval(secs => r.hold_for), make_interval(secs => r.keep_for),
      case when is_held then 'infinity' else _now + make_interval(secs => r.lease) end,
      case when not is_held then _now end,
      case when not exists (select from hookgate.proxy_keys k where k.twin = r.twin and k.name is not null) then r.twin end)
    on conflict do nothing
    returning id into new_id;

    exit when new_id is not null;
    exit when exists (select from hookgate.proxy_keys k where k.name is null and (k.id = r.id or k.twin = r.twin));
  end loop;

  if new_id is not null and is_held then
    insert into hookgate.proxy_holds (id, key, attempt, proxy, route, request, body, downstream, expires_at, sealed_as, run, why)
    values (nextval('hookgate.holds_id_seq'), new_id, r.owner, r.proxy, r.route, r.request, r.body, _downstream,
            _now + make_interval(secs => r.hold_for), nullif(r.id, new_id), hookgate.database_run(), _why)
    returning id into hold_id;
  end if;
end
$$;

-- Inserts the key of request `r` if it is new. Otherwise returns what the gateway needs for its decision. `state` is one of:
--   'stale'      the proxy's configuration has changed to `active_guards`
--   'inserted'   the key was new, and now has the row `new_id`
--   'known'      the request repeats the row `known`
--   'contended'  another transaction has just changed the key
-- It locks the key's name until the commit, so a transaction must claim its keys in the order of their names.
create function hookgate.claim_new_proxy_key(
  r hookgate.proxied, _headers text[],
  out state text, out checked_at timestamptz, out guards_version uuid, out active_guards text,
  out new_id uuid, out new_generation integer, out new_downstream uuid,
  out known hookgate.proxy_keys, out hold_id bigint, out hold_decision text, out uncertainty text,
  out siblings uuid[], out has_waiting_sibling boolean, out has_sent_sibling boolean, out was_rejected boolean
)
language plpgsql
as $$
begin
  -- A gateway that was frozen may not know yet that a route now needs approval.
  select p.version, p.guards::text into guards_version, active_guards
  from hookgate.proxies p where p.name = r.proxy and p.version is distinct from r.guards_seen;
  if found then
    state := 'stale';
    return;
  end if;

  perform pg_advisory_xact_lock(('x' || left(replace(r.name::text, '-', ''), 16))::bit(64)::bigint);
  checked_at := clock_timestamp();
  new_generation := 0;
  new_downstream := r.downstream;

  -- Most requests are new, and skip this.
  if exists (select from hookgate.proxy_keys k where k.name = r.name or k.id = r.id or k.twin = r.twin) then
    known := hookgate.find_proxy_key(r, checked_at);

    -- A retired key is new work. It needs a new downstream key, because the API may still know the old one.
    select coalesce(max(k.generation) + 1, 0) into new_generation from hookgate.proxy_keys k where k.name = r.name and k.caller is null;
    if new_generation > 0 then
      new_downstream := md5(r.downstream || ' ' || new_generation)::uuid;
    end if;
  end if;

  if known.id is null then
    select * into new_id, hold_id from hookgate.insert_proxy_key(r, _headers, checked_at, new_generation, new_downstream, null, null);
    state := case when new_id is null then 'contended' else 'inserted' end;
    return;
  end if;

  -- A finished or running key is not locked, so that a replay writes nothing, and storing responses never waits for claims.
  state := 'known';
  if (known.status is null and (known.lease_until <= checked_at or known.lease_until = 'infinity')) is not true then
    return;
  end if;

  -- An operator's decision takes the same locks.
  siblings := hookgate.lock_kin(known.id);
  perform from hookgate.proxy_keys k where k.id = known.id and k.owner is not distinct from known.owner for update;
  if not found then
    state := 'contended';
    return;
  end if;

  -- An approval expires if the database may have been restored, or if the API was still working on the request when it was given
  -- and no response has arrived since.
  if known.lease_until = 'infinity' then
    perform hookgate.doubt_parked(known.id, known.owner);

    update hookgate.proxy_keys k
    set owner = gen_random_uuid(), began_at = coalesce(k.received_at, h.held_at), lease_until = k.open_until, open_until = null,
        listener = null, due_at = null, expires_at = null
    from hookgate.proxy_holds h
    where k.id = known.id and h.attempt = k.owner and h.decision = 'approved' and k.open_until between h.decided_at and checked_at;
  end if;

  select k.* into known from hookgate.proxy_keys k where k.id = known.id;
  checked_at := clock_timestamp();

  -- `Hold` in `crates/proxy/src/keys/known_key.rs` describes these values.
  if known.lease_until = 'infinity' then
    select h.id, h.decision, h.why into hold_id, hold_decision, uncertainty from hookgate.proxy_holds h where h.attempt = known.owner;

    select coalesce(uncertainty, max(h.why)), bool_or(coalesce(h.decision, 'approved') = 'approved')
    into uncertainty, has_waiting_sibling
    from hookgate.proxy_keys k join hookgate.proxy_holds h on h.attempt = k.owner where k.id = any(siblings);

    has_sent_sibling :=
      exists (select from hookgate.proxy_keys k where k.id = any(siblings) and k.lease_until is distinct from 'infinity')
      or known.name is null
         and exists (select from hookgate.proxy_keys k
                     where k.twin = r.twin and k.id <> known.id and (k.expires_at <= checked_at) is not true);

    was_rejected := exists (select from hookgate.proxy_holds h
                            where h.key = any(siblings || known.id) and h.decision = 'rejected' and h.request is not null);
  end if;
end
$$;
