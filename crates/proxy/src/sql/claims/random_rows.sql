-- Inserts up to three rows for the key of `random_claim` in `tests.rs`, in random states. Each hash is 1, as in that claim, or 2.
-- Times are whole hours from now, so that the duration of the test changes no result.

create function pg_temp.id(n integer) returns uuid language sql as $$ select lpad(to_hex(n), 32, '0')::uuid $$;

create function pg_temp.pick(variadic choices anyarray) returns anyelement language sql
as $$ select choices[1 + floor(random() * cardinality(choices))::integer] $$;

create function pg_temp.hash(variadic choices integer[]) returns uuid language sql
as $$ select pg_temp.id(pg_temp.pick(variadic choices)) $$;

create function pg_temp.hours(variadic choices integer[]) returns timestamptz language sql
as $$ select now() + make_interval(hours => pg_temp.pick(variadic choices)) $$;

create function pg_temp.insert_random_rows() returns void language plpgsql
as $$
declare
  k hookgate.proxy_keys;
  first_id uuid := pg_temp.hash(1, 1, 5);
  decision text;
begin
  for n in 1..pg_temp.pick(1, 1, 2, 3) loop
    k := null;
    k.id := case when n = 1 then first_id else pg_temp.id(5 + n) end;
    k.fingerprint := uuid_send(pg_temp.hash(1, 1, 2));
    k.twin := pg_temp.hash(1, null);
    k.generation := pg_temp.pick(0, 0, 1);

    -- The other rows are from before migration 0074.
    if random() < 0.85 then
      k.name := pg_temp.id(1);
      k.scope := pg_temp.hash(1, 1, 1, 1, 1, 1, 2);
      k.moved_to := pg_temp.hash(1, null);
      k.host := pg_temp.hash(1, 1, 1, 1, 2, null);
      k.caller := pg_temp.hash(1, 2);
      k.context := pg_temp.hash(1, 1, 1, 1, 1, 1, 2);
      k.account := pg_temp.hash(1, 1, 1, 2, null);
      k.holder := pg_temp.hash(1, 2, null);
      k.anchor := pg_temp.hash(1, 2, null);
      k.passed_as := pg_temp.hash(1, 1, 2, null);
      k.kin := case when n > 1 and random() < 0.8 then first_id end;
      k.headers := case when random() < 0.5 then array['x-shop 2'] end;
      k.received_at := now();
    end if;

    if random() < 0.25 then
      k.status := pg_temp.pick(201, 201, 400, 402, 404, 409);
      k.answer := pg_temp.pick('stored'::bytea, 'stored', null);
      k.due_at := pg_temp.hours(1, 1, -1);
      k.expires_at := pg_temp.hours(5, 5, 5, -1);
      if k.name is not null then
        k.is_done := k.status = 201;
        k.received_at := pg_temp.hours(0, -1);
        k.lapses_at := pg_temp.hours(null, null, 1, -1);
      end if;
    else
      k.owner := pg_temp.id(16 + n);
      k.downstream := pg_temp.id(32 + n);
      k.hold_for := interval '7 hours';
      k.open_until := pg_temp.hours(null, null, null, 1, -1);
      k.listener := case when k.open_until is not null then k.owner end;

      if random() < 0.35 then
        k.began_at := pg_temp.hours(-2, -4);
        k.lease_until := pg_temp.hours(-1, -1, -1, 1);
      else
        k.lease_until := 'infinity';
        decision := pg_temp.pick(null, 'approved'::text, 'approved', 'rejected', 'expired');
        k.expires_at := case when decision is not null then pg_temp.hours(5, 5, 5, 5, 5, -1) end;

        insert into hookgate.proxy_holds (id, key, attempt, proxy, request, downstream, why, run, decision, decided_by, decided_at)
        values (n, k.id, k.owner, 'pay', pg_temp.pick('summary'::text, null), k.downstream, pg_temp.pick(null, null, 'timeout'::text),
                case when random() < 0.9 then hookgate.database_run() else '' end,
                decision, decision, case when decision is not null then pg_temp.hours(-2) end);
      end if;
    end if;

    insert into hookgate.proxy_keys select k.* on conflict do nothing;
  end loop;
end
$$;

-- Returns a row as text, with random ids masked and times rounded to hours.
create function pg_temp.comparable(fields jsonb) returns text language sql
as $$
  select string_agg(key || '=' || case when value like '20__-__-__T%'
                                       then round(extract(epoch from value::timestamptz - now()) / 3600)::text
                                       when value like '________-____-4%' and key <> 'downstream' then 'random'
                                       else value end, ' ' order by key)
  from jsonb_each_text(fields)
$$;
