-- Records requests: insert into hookgate.receipts, deliveries, lanes and jobs.
--
-- record.rs binds the parameters, and file.rs explains the syntax. The parameters `receipt_*`, `delivery_*` and `job_*`
-- are parallel arrays, with one element for each event, request and job of the batch.
--
-- The steps, in order:
--
-- 1. current_registry  Reads the registry's generation. If the batch was built for another, nothing is written.
-- 2. new_receipt       Inserts a receipt for each event. Duplicates drop out here.
-- 3. delivery          Stores each request that has a new event.
-- 4. job               Selects the jobs of the new events, and decides which of them may be claimed at once.
-- 5. unordered_job     Inserts the jobs that have no lane.
-- 6. lane, lane_job    Creates or updates the lanes, and inserts their jobs.
--
-- An optional section is sent only if the batch needs it. A Stripe webhook with default settings needs the first two:
--
-- has_lanes          A job is in a lane.
-- has_offer          The worker of this process has offered to start some of the jobs.
-- has_latest         There is an offer, and a job has `order = "latest"`.
-- has_parts          There is an offer, and a job describes a part of its record.
-- has_whole_batches  A handler takes all events of a request in one job.
-- has_delays         A handler delays its jobs.
-- has_tenants        A job belongs to a tenant.
-- has_endpoints      A request is for a customer endpoint.
-- checks_repeats     A provider does not sign the event's id or type (requests/repeats.rs).
--
-- In the columns of jobs and lanes, `eager` means `order = "latest"`. It is unrelated to eager claims.
--
-- It is one statement, so that it takes one round trip, and a gateway can't stall between two writes while it holds
-- locks. A busy lane is locked only from near the end of the statement until the commit.
--
-- A step that needs no data from the previous one still refers to it, in a condition that is always true, such as
-- `(select count(*) from delivery) >= 0`. This forces the order of the writes. Each step also sorts its rows, so
-- overlapping batches wait for each other instead of deadlocking.
--
-- The first array of each `unnest` is in a subquery, which hides its length. Otherwise a plan for a small batch looks
-- cheaper than the generic one, and Postgres plans every batch anew.
-- https://www.postgresql.org/docs/current/sql-prepare.html#SQL-PREPARE-NOTES
with registry_lock as materialized (
    -- Lock the registry until the commit. Otherwise the registry could change while this statement waits for a lane,
    -- and jobs would be created from outdated subscriptions. This is `registry::lock_shared` within a statement: the
    -- locking clause locks the table before the statement gets its snapshot, and finds no row to lock.
    select from hookgate.registry where false for key share
),

-- Step 1: the generation.
current_registry as materialized (
    select
           \if :has_endpoints
           -- Creating an endpoint does not raise the generation, and a restored backup may have given its ids to
           -- another tenant. So check the ids, and return `STALE_ENDPOINT_IDS` (-2) if any has changed.
           case when exists (select from unnest((select :endpoint_ids::int[]), :endpoint_names::text[]) as e(id, name)
                              where (select s.name from hookgate.sources s where s.id = e.id) is distinct from e.name)
                  or exists (select from unnest((select :subscription_ids::int[]), :subscription_sources::int[],
                                                :subscription_parents::int[]) as e(id, source, parent)
                              where (select u.source = e.source and u.parent = e.parent
                                       from hookgate.subscriptions u where u.id = e.id) is not true)
                then -2 else
           \endif
           -- The stored generation, with a hash that changes after a restart, failover or restore.
           (generation + ((hashtext(extract(epoch from pg_postmaster_start_time()) || pg_relation_filepath(tableoid))
                           & 1073741823)::bigint << 32))
           \if :has_endpoints
           end
           \endif
           as generation
      from hookgate.registry
     where not exists (select from registry_lock)
),

-- Step 2: the receipts. Returns only the events that are new.
new_receipt as (
    insert into hookgate.receipts (source, key, delivery, event, fingerprint, by_id)
    select i.source, i.key, i.delivery, i.event, i.fingerprint, i.by_id
      from unnest((select :receipt_source::int[]), :receipt_key::bytea[], :receipt_delivery::uuid[],
                  :receipt_event::int[], :receipt_fingerprint::bytea[], :receipt_by_id::bool[])
           with ordinality as i(source, key, delivery, event, fingerprint, by_id, ord)
     where (select generation from current_registry) = :generation
     -- If several events in the batch have the same key, the first is recorded. The others count as duplicates.
     order by i.source, i.key, i.ord
        on conflict do nothing
    returning delivery, event, source, key
),

-- The new events whose id was used before, by an event whose receipt has expired. They need other idempotency keys.
reused_id as materialized (
    -- If the old receipt expired after this statement took its snapshot, the snapshot still has it in `receipts`.
    select r.delivery, jsonb_object_agg(r.event, e.delivery) as reused
      from new_receipt r
     cross join lateral (select coalesce(
               (select o.delivery from hookgate.receipts o where o.source = r.source and o.key = r.key),
               (select o.delivery from hookgate.expired_receipts o where o.source = r.source and o.key = r.key)
           ) as delivery offset 0) e
     where e.delivery is not null
     group by r.delivery
),

\if :checks_repeats
-- The new events, each with the hash of its signed content.
event_content as materialized (
    select c.*
      from unnest((select :receipt_source::int[]), :receipt_delivery::uuid[], :receipt_event::int[],
                  :receipt_fingerprint::bytea[], :receipt_checks_repeat::bool[], :receipt_parks_repeat::bool[],
                  :receipt_mistyped::bool[])
           with ordinality as c(source, delivery, event, content, repeatable, held, mistyped, ord)
      join new_receipt using (delivery, event)
),

-- Stores the hashes that were not known before.
new_content as (
    -- If several events in the batch have the same content, the first is the original.
    insert into hookgate.contents (source, content, delivery)
    select source, content, delivery from event_content
     where repeatable
     order by source, content, ord
        on conflict do nothing
    returning source, content, delivery
),

-- The events whose content came before under another id, or whose type contradicts their body. An event that is `held`
-- gets no jobs.
repeated_event as (
    -- If a concurrent transaction recorded the same content, the event is a repeat whose original is not visible yet.
    select delivery, event, held or mistyped as held, mistyped, coalesce(first, delivery) as first
      from (select c.*, coalesce(f.delivery, (select k.delivery from hookgate.contents k
                                               where k.source = c.source and k.content = c.content)) as first
              -- A full join is never a nested loop, which would compare every event with every other. `offset 0` keeps
              -- the outer condition from making it a left join.
              from event_content c full join new_content f using (source, content) offset 0) c
     where (repeatable and first is distinct from delivery) or mistyped
     order by delivery, event
),

repeat_arrays as materialized (
    -- Arrays, because a subquery on `repeated_event` would scan and sort it anew for each delivery.
    select array_agg(delivery) as deliveries, array_agg(event) as events, array_agg(first) as firsts,
           array_agg(held) as held, array_agg(mistyped) as mistyped,
           array_agg(delivery) filter (where not mistyped) as linked,
           array_agg(first) filter (where not mistyped) as linked_to,
           array_agg(delivery) filter (where held) as parked,
           array_agg(first) filter (where held) as parked_for
      from repeated_event
),
\endif

-- Step 3: the requests. In a batch of events, the column `own` lists the new ones. The others belong to an earlier
-- delivery, and a replay of this one must not run them again.
delivery as (
    insert into hookgate.deliveries as existing
           (retention, id, source, received_at, method, target, headers, body, content_type, secret,
            provider_id, event_type, ordering_key, version, events, batch, no_dedup, filtered,
            data_key, sender, origins, handler_keys, reused, own
            \if :checks_repeats
            , repeats, conflict_with
            \endif
           )
    select d.retention, d.id, d.source, d.received_at, d.method, d.target, d.headers, d.body, d.content_type, d.secret,
           d.provider_id, d.event_type, d.ordering_key, d.version, d.events, d.batch, d.no_dedup, d.filtered::int[],
           d.data_key, d.sender, d.origins, d.handler_keys,
           (select u.reused from reused_id u where u.delivery = d.id),
           case when d.events > 1
                then (select array_agg(r.event order by r.event) from new_receipt r where r.delivery = d.id) end
           \if :checks_repeats
           , (select linked_to from repeat_arrays)[array_position((select linked from repeat_arrays), d.id)]
           , (select parked_for from repeat_arrays)[array_position((select parked from repeat_arrays), d.id)]
           \endif
      -- These arrays are unnested in a select list. In `from`, Postgres would first copy them into tuple stores.
      -- https://www.postgresql.org/docs/current/xfunc-sql.html#XFUNC-SQL-FUNCTIONS-RETURNING-SET
      from (select unnest((select :delivery_retention::text[])), unnest(:delivery_id::uuid[]),
                   unnest(:delivery_source::int[]), unnest(:delivery_received_at::timestamptz[]),
                   unnest(:delivery_method::text[]), unnest(:delivery_target::text[]),
                   unnest(:delivery_headers::bytea[]), unnest(:delivery_body::bytea[]),
                   unnest(:delivery_content_type::text[]), unnest(:delivery_secret::smallint[]),
                   unnest(:delivery_provider_id::text[]), unnest(:delivery_event_type::text[]),
                   unnest(:delivery_ordering_key::text[]), unnest(:delivery_version::bigint[]),
                   unnest(:delivery_events::int[]), unnest(:delivery_batch::jsonb[]),
                   unnest(:delivery_no_dedup::bool[]), unnest(:delivery_filtered::text[]),
                   unnest(:delivery_data_key::int[]), unnest(:delivery_sender::jsonb[]),
                   unnest(:delivery_origins::bytea[]), unnest(:delivery_handler_keys::jsonb[]))
           as d(retention, id, source, received_at, method, target, headers, body, content_type, secret,
                provider_id, event_type, ordering_key, version, events, batch, no_dedup, filtered,
                data_key, sender, origins, handler_keys)
     where d.id in (select delivery from new_receipt)
        -- A request with zero events has no receipt, but is still stored. If this statement is retried, the conflict
        -- clause below prevents a second row.
        or (d.events = 0 and (select generation from current_registry) = :generation)
        -- The row may exist from an earlier run of this statement. If one of the delivery's events matched an expired
        -- receipt, the caller deletes that receipt and runs the statement again.
        on conflict (id, retention) do update
       set own = existing.own || excluded.own,
           reused = coalesce(excluded.reused || existing.reused, existing.reused, excluded.reused)
     where excluded.own is not null
    returning id, received_at
),

-- Lists the requests that are recorded late.
late_delivery as (
    -- Readers that follow `deliveries` search only a few seconds back, and would miss these.
    insert into hookgate.late_deliveries (delivery)
    select id from delivery where received_at < now() - interval '3 seconds' on conflict do nothing
),

-- Step 4: one row for each new event and subscription. `may_start` says whether the job may be claimed at once.
event_job as (
    select j.*,
           \if :has_tenants
           (:job_tenant_key::bigint[])[j.ord] as tenant_key,
           \else
           null::bigint as tenant_key,
           \endif
           \if :has_offer
           -- The worker of this process has offered to start some jobs at once. Check what only the database knows.
           (:job_is_offered::bool[])[j.ord]
           -- A request that is recorded after its sender got the response may belong before others.
           and (j.answered_at <= now()) is not true
           and j.subscription = any(array(
               select o.id
                 from unnest((select :offer_subscriptions::int[]), :offer_breakers::text[]) as o(id, breaker)
                where not (select paused from hookgate.subscriptions where id = o.id)
                  -- An idle worker does not read its breakers.
                  and (select state <> 'closed' or failures > 0 from hookgate.breakers where name = o.breaker) is not true
                  -- If an event id is reused, the downstream key does not follow from the request alone.
                  and not exists (select from reused_id)))
           \if :has_lanes
           -- A job that is not newer than all that its lane has handled must be compared and marked by a claim.
           and (j.eager or j.lane is null
                or (select l.version >= coalesce(j.version, l.version) from hookgate.lanes l where l.lane = j.lane) is not true)
           \endif
           \if :has_parts
           and (j.eager or not exists (select from hookgate.object_marks m
                                        where (m.lane, m.object) = (j.lane, j.object)
                                          and m.version >= coalesce(j.version, m.version) offset 0))
           \endif
           \if :has_latest
           -- With `order = "latest"`, the job must be newer than all that its lane has handled. A tie, a dead job or a
           -- watermark without a version needs the full comparison in ordering/select_next.sql. Object 1 is `UNKNOWN`.
           and (not j.eager or not coalesce(
                   (select true from hookgate.lanes l
                     where l.lane = j.lane
                       and (l.version >= j.version or l.lacks_version)),
                   (select true from hookgate.object_marks m
                     where m.lane = j.lane and m.object in (j.object, 1) and (m.version >= j.version or m.lacks_version)
                     limit 1),
                   (select true from hookgate.dead d where d.lane = j.lane limit 1),
                   false))
           \endif
           as may_start
           \else
           false as may_start
           \endif
      from unnest((select :job_delivery::uuid[]), :job_event::int[], :job_subscription::int[], :job_retention::text[],
                  :job_lane::bytea[], :job_lane_label::text[], :job_version::bigint[], :job_takes_whole_batch::bool[],
                  :job_wait_ms::int[], :job_is_latest::bool[], :job_received_at::timestamptz[],
                  :job_answered_at::timestamptz[], :job_is_unsure::bool[], :job_object::bigint[], :job_stage::text[])
           with ordinality as j(delivery, event, subscription, retention, lane, label, version, whole, wait_ms, eager,
                                received_at, answered_at, is_unsure, object, stage, ord)
      join new_receipt using (delivery, event)
     where (select count(*) from delivery) >= 0
       \if :checks_repeats
       and (j.delivery, j.event) not in (select delivery, event from repeated_event where held)
       \endif
),

-- The jobs to insert.
job as (
    select delivery, event, subscription, retention, lane, label, version, null::int[] as elements, wait_ms, eager,
           received_at, answered_at, is_unsure, object, stage, ord, tenant_key, may_start
      from event_job where not whole
    \if :has_whole_batches
     union all
    -- A handler that processes whole batches gets one job, at the position of the first new event.
    select delivery, event, subscription, retention, lane, label, version, elements, wait_ms, eager,
           received_at, answered_at, is_unsure, object, stage, ord, tenant_key, may_start
      from (select w.*, array_agg(event) over (partition by delivery, subscription) as elements,
                   row_number() over (partition by delivery, subscription order by event) as place
              from event_job w where whole) w
     where place = 1
    \endif
),

-- Step 5: the jobs without a lane. Those that may start are inserted as running, with the worker's claim token.
unordered_job as (
    insert into hookgate.jobs
           (delivery, event, subscription, run, retention, class, version, elements, tenant_key,
            due, waits_since, quiet_ms,
            state, attempt, started_at, worker, claim)
    select delivery, event, subscription, 0, retention, 0, version, elements, tenant_key,
           \if :has_delays
           now() + coalesce((select (routing ->> 'delay_ms')::int from hookgate.routes where id = j.subscription), 0)
                   * interval '1 ms',
           (select now() from hookgate.routes where id = j.subscription and routing ? 'delay_ms'),
           (select (routing ->> 'quiet_ms')::int from hookgate.routes where id = j.subscription),
           \else
           now(), null, null,
           \endif
           case when may_start then 'running' else 'ready' end,
           (may_start)::int,
           case when may_start then now() end,
           case when may_start then :worker::uuid end,
           case when may_start then :claim::bigint end
      from job j where lane is null
     order by delivery, event, subscription
    returning delivery, subscription, seq, attempt
)

\if :has_lanes
-- Step 6: the lanes. `is_claimed` says whether this statement has claimed the lane for the worker.
, lane as (
    insert into hookgate.lanes as l
           (lane, subscription, label, state, class, pending, next_seq, due, eager, tenant_key, worker, claim)
    select lane, min(subscription), min(label),
           case when bool_and(may_start) then 'claimed' else 'ready' end, 0, count(*),
           -- Sequence numbers start at the current time in microseconds, so a purged and recreated lane never reuses one.
           (extract(epoch from least(clock_timestamp(), max(coalesce(j.received_at, 'infinity')))) * 1000000)::bigint
               + count(*),
           now() + max(wait_ms) * interval '1 millisecond', bool_or(eager), min(tenant_key),
           case when bool_and(may_start) then :worker::uuid end,
           case when bool_and(may_start) then :claim::bigint end
      from job j
     where lane is not null and (select count(*) from unordered_job) >= 0
     group by lane
     order by lane
        on conflict (lane) do update
       set pending = l.pending + excluded.pending,
           -- An erasure may have removed the label.
           label = excluded.label, tenant_key = excluded.tenant_key,
           -- The lane stays locked until the commit, so sequence numbers are assigned in commit order.
           -- They also keep up with the clock, so that a late request can be placed by its time (ordering/place.rs).
           next_seq = greatest(l.next_seq + excluded.pending, excluded.next_seq),
           \if :has_offer
           (state, worker, claim) = (
               select case when is_claimed then 'claimed' when l.state = 'idle' then 'ready' else l.state end,
                      case when is_claimed then excluded.worker else l.worker end,
                      case when is_claimed then excluded.claim else l.claim end
                 -- An existing lane is claimed only if it is idle, and the new job can't be out of order in it. Only
                 -- job_updates.sql can mark a job that starts out of order.
                 from (select excluded.worker is not null
                              and l.state = 'idle'
                              and l.done_seq < excluded.next_seq
                              and l.in_order_to is null
                              -- `event_job` has compared the versions, but has not seen a job that ended since the snapshot.
                              and (
                                   \if :has_parts
                                   \else
                                   l.version is null and not excluded.eager or
                                   \endif
                                   l.xmin = (select seen.xmin from hookgate.lanes seen where seen.lane = l.lane))
                       offset 0) as offer(is_claimed)),
           \else
           state = case when l.state = 'idle' then 'ready' else l.state end,
           \endif
           -- A lane with snoozed jobs also becomes due, because such a job may be waiting for the new event.
           -- So may a failing job, if the new event creates its record.
           due = case when l.state = 'idle' then excluded.due
                      when l.snoozed > 0 then least(greatest(l.due, now()), excluded.due)
                      when excluded.eager then least(l.due, excluded.due)
                      when l.due > excluded.due and l.lane in (select lane from job where stage = 'created') then excluded.due
                      else l.due end,
           class = least(l.class, excluded.class)
    returning lane, next_seq, version, lacks_version,
              (worker = :worker::uuid and claim = :claim::bigint) is true as is_claimed
),

-- The jobs in those lanes. The job of a claimed lane is inserted as running.
lane_job as (
    insert into hookgate.jobs
           (delivery, event, subscription, run, retention, class, lane,
            seq, object, stage, version, elements, tenant_key, out_of_order,
            due, waits_since, quiet_ms,
            state, attempt, started_at)
    select j.delivery, j.event, j.subscription, 0, j.retention, 0, j.lane,
           -- A job goes to the end of its lane. If it is recorded late, it goes where its time belongs, unless its
           -- version shows that it is the newest.
           least(l.next_seq - count(*) over (partition by j.lane) + row_number() over (partition by j.lane order by j.ord) - 1,
                 case when j.answered_at < clock_timestamp()
                       and (not j.eager and j.object = 0 and j.version > l.version and not l.lacks_version) is not true
                      then (extract(epoch from j.answered_at) * 1000000)::bigint + j.event end),
           j.object, j.stage, j.version, j.elements, j.tenant_key,
           -- Idle lanes without a watermark are purged after an hour, so a newer job may have run without leaving a trace.
           coalesce(j.is_unsure and j.answered_at < now() - 3600 * interval '1 second' and not j.eager, false),
           \if :has_delays
           now() + coalesce((select (routing ->> 'delay_ms')::int from hookgate.routes where id = j.subscription), 0)
                   * interval '1 ms',
           (select now() from hookgate.routes where id = j.subscription and routing ? 'delay_ms'),
           (select (routing ->> 'quiet_ms')::int from hookgate.routes where id = j.subscription),
           \else
           now(), null, null,
           \endif
           case when l.is_claimed then 'running' else 'ready' end,
           (l.is_claimed)::int,
           case when l.is_claimed then now() end
      -- Every row has a match. A full join is never a nested loop, which would compare every job with every lane.
      from (select * from job where lane is not null) j full join lane l using (lane)
    returning delivery, subscription, seq, attempt
)
\endif

-- The result, which `decode_result` in record.rs reads.
select (select generation from current_registry) as generation,
       coalesce((select array_agg(delivery) from new_receipt), '{}') as new_deliveries,
       coalesce((select array_agg(event) from new_receipt), '{}') as new_events,
       coalesce((select array_agg(id) from delivery), '{}') as stored,
       \if :has_lanes
         (select count(*) from (table unordered_job union all table lane_job) j) as job_count,
         \if :has_offer
         array(select (delivery, subscription, seq) from (table unordered_job union all table lane_job) j
                where attempt = 1) as claimed,
         \endif
       \else
         (select count(*) from unordered_job) as job_count,
         \if :has_offer
         array(select (delivery, subscription, seq) from unordered_job where attempt = 1) as claimed,
         \endif
       \endif
       \if :checks_repeats
       coalesce((select deliveries from repeat_arrays), '{}') as repeat_deliveries,
       coalesce((select events from repeat_arrays), '{}') as repeat_events,
       coalesce((select firsts from repeat_arrays), '{}') as repeat_firsts,
       coalesce((select mistyped from repeat_arrays), '{}') as repeat_mistyped,
       coalesce((select held from repeat_arrays), '{}') as repeat_parked,
       \endif
       -- Make this commit durable, even if the server's `synchronous_commit` was turned off after the session began.
       (select set_config('synchronous_commit', 'on', true) where current_setting('synchronous_commit') = 'off') as durable,
       -- Read the clock last, after any waits for lane locks.
       clock_timestamp() as at
