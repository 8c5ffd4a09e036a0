-- Writes a history of :deliveries Stripe events, which is much quicker than sending them.
--
-- A fifth of the deliveries are from today, however early it is, and the rest from the 25 days before. Four consecutive events are
-- about one invoice. `stripe0` gets 40% of the invoices, `stripe1` 10%, a hundred of the
-- endpoints 10%, and the other 28 sources share the rest.
--
-- The jobs of the newest tenth wait if they are from `stripe0`, whose forward is paused, or from `stripe1`, whose forward fails.
-- Of all other jobs of the file's sources, one in 47 is dead.

set timezone = 'UTC';
set work_mem = '256MB';
set temp_buffers = '256MB';

-- A delivery id begins with its time.
create function pg_temp.id_at(at timestamptz, n bigint) returns uuid language sql
return (lpad(to_hex((extract(epoch from at) * 1000)::bigint), 12, '0') || '70008000' || lpad(to_hex(n), 12, '0'))::uuid;

-- These two compute `short_hash` of derived_keys.rs.
create function pg_temp.part(bytes bytea) returns bytea language sql return int8send(length(bytes)) || bytes;
create function pg_temp.hash(parts bytea) returns bytea language sql return substring(sha256(parts) for 16);

select format('create table if not exists hookgate.%1$s_%2$s_%3$s partition of hookgate.%1$s_%2$s for values from (%4$L) to (%5$L)',
              parent, class, to_char(day, 'YYYYMMDD'), first_id, next_first_id)
  from unnest(array['deliveries', 'copies', 'attempts']) parent, unnest(array['short', 'standard', 'long']) class,
       generate_series(current_date - 25, current_date - 1, '1 day') day,
       replace(pg_temp.id_at(day, 0)::text, '-7000-8000-', '-0000-0000-') first_id,
       replace(pg_temp.id_at(day + '1 day', 0)::text, '-7000-8000-', '-0000-0000-') next_first_id \gexec

-- The running gateway sees all of the history or none.
begin;

insert into hookgate.subscriptions (source, handler, patterns, ordering, active, parent)
select s.id, u.handler, '{}', 'none', false, u.id
  from hookgate.sources s join hookgate.subscriptions u on u.source = s.template
    on conflict do nothing;

create temporary table invoices as
select invoice, s.id as source, u.id as subscription, s.template is not null as is_of_endpoint,
       case when invoice < :deliveries / 4 * 0.9 then 'finished'
            when s.name = 'stripe0' then 'paused' when s.name = 'stripe1' then 'retrying' else 'finished' end as state,
       pg_temp.hash(pg_temp.part('object lane') || pg_temp.part(int4send(u.id))
                    || pg_temp.part(set_bit(substring(object_hash for 8), 7, 1))) as lane
  from generate_series(0, :deliveries / 4 - 1) invoice
 cross join pg_temp.hash(pg_temp.part('object key') || pg_temp.part(('invoice/in_' || invoice)::bytea)) object_hash
  join hookgate.sources s
    on s.name = case when invoice % 10 < 4 then 'stripe0' when invoice % 10 = 4 then 'stripe1'
                     when invoice % 10 = 5 then 'shop.' || invoice / 10 % 100 * 10 + 5 else 'stripe' || 2 + invoice / 10 % 28 end
  join hookgate.subscriptions u on u.source = s.id
  join hookgate.handlers h on h.id = u.handler and h.name <> 'successor';

create temporary table events as
select n, i.*, at, pg_temp.id_at(at, n) as id, extract(epoch from at)::bigint as version,
       (extract(epoch from at) * 1000000)::bigint + n % 4 as seq,
       state = 'finished' and not is_of_endpoint and n % 47 = 0 as is_dead,
       state = 'retrying' and n % 4 = 0 as is_failing
  from invoices i, generate_series(4 * invoice, 4 * invoice + 3) n,
       lateral (select n::float8 / :deliveries as share) s,
       lateral (select date_trunc('milliseconds', case when share < 0.8 then current_date - (1 - share / 0.8) * interval '25 days'
                                                       else current_date + (share - 0.8) / 0.2 * (now() - current_date) end) as at) t
 order by n;

insert into hookgate.deliveries (retention, id, source, received_at, recorded_at, method, target, headers, body, content_type, secret,
                                 event_type, provider_id, ordering_key, version)
select 'standard', id, source, at, at, 'POST', '/in/stripe', '',
       format('{"id": "evt_%s", "object": "event", "type": "invoice.paid", "created": %s, "data": {"object": {"id": "in_%s", "object": "invoice"}}}',
              n, version, invoice)::bytea,
       'application/json', 0, 'invoice.paid', 'evt_' || n, 'in_' || invoice, version
  from events;

insert into hookgate.receipts (source, key, delivery, event, fingerprint)
select source, pg_temp.hash(pg_temp.part('id') || pg_temp.part(('evt_' || n)::bytea)) as key, id, 0, uuid_send(id)
  from events order by source, key;

insert into hookgate.copies (retention, delivery, event, received_at, act)
select 'standard', id, 0, at, 'noted' from events where n % 100 = 0;

insert into hookgate.attempts (retention, delivery, event, subscription, run, attempt, seq, outcome, status, error, called, started_at, ended_at)
select 'standard', id, 0, subscription, 0, 1, seq,
       case when is_dead then 'permanent' when is_failing then 'failed' else 'ok' end,
       case when is_dead then 422 when is_failing then 500 else 200 end,
       case when is_dead then 'answered 422' when is_failing then 'answered 500' end,
       case when is_dead then false when is_failing then true end, at, at + interval '20 ms'
  from events where state = 'finished' or is_failing;

insert into hookgate.dead (delivery, event, subscription, run, retention, lane, lane_label, seq, version, object, attempt, reason, error, died_at)
select id, 0, subscription, 0, 'standard', lane, 'in_' || invoice, seq, version, 0, 1, 'permanent', 'answered 422', at
  from events where is_dead;

insert into hookgate.lanes (lane, subscription, label, state, class, pending, next_seq, done_seq, due, touched_at, version, mark_seq, mark_delivery)
select lane, subscription, '', 'idle', 0, 0, seq + 1, seq, at, at, version, seq, id
  from events where n % 4 = 3 and state = 'finished' and not is_of_endpoint order by lane;

insert into hookgate.lanes (lane, subscription, label, state, class, pending, next_seq, due)
select lane, subscription, 'in_' || invoice, 'ready', (state = 'retrying')::int, 4, seq + 1,
       case state when 'retrying' then now() + interval '1 hour' else at end
  from events where n % 4 = 3 and state <> 'finished';

insert into hookgate.jobs (delivery, event, subscription, run, retention, lane, seq, version, object,
                           class, state, attempt, failures, failing_since, failed_at, due)
select id, 0, subscription, 0, 'standard', lane, seq, version, 0,
       is_failing::int, case when is_failing then 'waiting' else 'ready' end, is_failing::int, is_failing::int,
       case when is_failing then at end, case when is_failing then at end,
       case when is_failing then now() + interval '1 hour' else at end
  from events where state <> 'finished';

insert into hookgate.audit (at, actor, action, object)
select at, 'operator', 'delivery.replay', id from events where n % 100 = 0;

insert into hookgate.proxy_keys (id, fingerprint, status, is_done, due_at, expires_at)
select gen_random_uuid(), uuid_send(id), 200, true, now() + interval '7 days', now() + interval '7 days' from events where n % 10 = 0;

commit;
vacuum analyze;
