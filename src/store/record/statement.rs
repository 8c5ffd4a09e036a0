//! The statement that records a batch, with and without the checks for repeated content and of endpoints' ids.
//!
//! Because there is only one statement, a gateway can't stall between two writes while holding locks that other
//! gateways need. A busy lane is locked only from near the end of the statement until the commit.
//!
//! Each CTE reads from the previous CTE. A CTE that needs no data from the previous one still refers to it, in a
//! condition that is always true, such as `(select count(*) from delivery) >= 0`. This forces the write order receipts
//! → contents (`repeats.rs`) → deliveries → unordered jobs → lanes → ordered jobs. Each CTE sorts its rows, so
//! overlapping batches wait for each other instead of deadlocking.
//!
//! The statement needs one round trip. Separate statements inside BEGIN … COMMIT needed six (docs/DESIGN.md).

use std::sync::LazyLock;

use super::OTHER_IDS;
use crate::store::deliveries::NOTE_LATE;
use crate::store::place::{self, FIRST};
use crate::store::receipts::origins::NO_FORMER_WORKER;
use crate::store::repeats::{self, Clauses};

/// The statement with those checks that a batch needs.
pub(super) fn text(checks_repeats: bool, has_endpoints: bool) -> &'static str {
    static TEXTS: LazyLock<[[String; 2]; 2]> = LazyLock::new(|| {
        [
            [statement(Clauses::default(), "generation"), statement(Clauses::default(), &unless_other_ids(43))],
            [statement(repeats::CLAUSES, "generation"), statement(repeats::CLAUSES, &unless_other_ids(46))],
        ]
    });
    &TEXTS[usize::from(checks_repeats)][usize::from(has_endpoints)]
}

/// The generation, unless an endpoint's ids are not those in the five parameters from `first`. Creating an endpoint does
/// not raise the generation, so that does not tell if a restored backup has given its ids to another tenant.
fn unless_other_ids(first: usize) -> String {
    let [sources, names, subscriptions, of_sources, parents]: [usize; 5] = std::array::from_fn(|n| first + n);
    format!(
        "case when exists (select from unnest(${sources}::int[], ${names}::text[]) as e(id, name)
                            where (select s.name from hookgate.sources s where s.id = e.id) is distinct from e.name)
                or exists (select from unnest(${subscriptions}::int[], ${of_sources}::int[], ${parents}::int[])
                                       as e(id, source, parent)
                            where (select u.source = e.source and u.parent = e.parent
                                     from hookgate.subscriptions u where u.id = e.id) is not true)
              then {OTHER_IDS} else generation end"
    )
}

fn statement(Clauses { again, columns, values, not_held, found }: Clauses, generation: &str) -> String {
    let end =
        "l.next_seq - count(*) over (partition by j.lane) + row_number() over (partition by j.lane order by j.ord) - 1";
    let (seq, out_of_order) = place::of_job(end);
    format!(
        "
with registry_lock as materialized (
    -- Lock the registry until the commit. Otherwise the registry could change while this statement waits for a lane,
    -- and jobs would be created from outdated subscriptions. This is `registry::lock_shared` within a statement: the
    -- locking clause locks the table before the statement gets its snapshot, and finds no row to lock.
    select from hookgate.registry where false for key share
), plan as materialized (
    select {generation} as generation from hookgate.registry where not exists (select from registry_lock)
), receipt as (
    insert into hookgate.receipts (source, key, delivery, event, fingerprint, by_id)
    select i.source, i.key, i.delivery, i.event, i.fingerprint, i.by_id
      from unnest($2::int[], $3::bytea[], $4::uuid[], $5::int[], $6::bytea[], $42::bool[])
           with ordinality as i(source, key, delivery, event, fingerprint, by_id, ord)
     where (select generation from plan) = $1
     -- If several events in the batch have the same key, the first is recorded. The others count as duplicates.
     order by i.source, i.key, i.ord
        on conflict do nothing
    returning delivery, event, source, key
), reused as materialized (
    select r.delivery, jsonb_object_agg(r.event, e.delivery) as reused
      from receipt r
     cross join lateral (select e.delivery from hookgate.expired_receipts e
                          where e.source = r.source and e.key = r.key offset 0) e
     group by r.delivery
{again}
), delivery as (
    insert into hookgate.deliveries as kept
           (retention, id, source, received_at, method, target, headers, body, content_type, secret,
            provider_id, event_type, ordering_key, version, events, batch, no_dedup, filtered, data_key, sender, origins,
            handler_keys, reused, own
            {columns}
           )
    select d.retention, d.id, d.source, d.received_at, d.method, d.target, d.headers, d.body, d.content_type, d.secret,
           d.provider_id, d.event_type, d.ordering_key, d.version, d.events, d.batch, d.no_dedup, d.filtered::int[],
           d.data_key, d.sender, case when {NO_FORMER_WORKER} then d.origins end, d.handler_keys,
           (select u.reused from reused u where u.delivery = d.id),
           case when d.events > 1
                then (select array_agg(r.event order by r.event) from receipt r where r.delivery = d.id) end
           {values}
      from unnest($7::text[], $8::uuid[], $9::int[], $10::timestamptz[], $11::text[], $12::text[], $13::bytea[],
                  $14::bytea[], $15::text[], $16::smallint[], $17::text[], $18::text[], $19::text[], $20::bigint[],
                  $21::int[], $22::jsonb[], $23::bool[], $34::text[], $35::int[], $36::jsonb[], $37::bytea[],
                  $38::jsonb[])
           as d(retention, id, source, received_at, method, target, headers, body, content_type, secret,
                provider_id, event_type, ordering_key, version, events, batch, no_dedup, filtered, data_key, sender, origins,
                handler_keys)
     where d.id in (select delivery from receipt)
        -- A request with zero events has no receipt, but is still stored. If this statement is retried, the conflict
        -- clause below prevents a second row.
        or (d.events = 0 and (select generation from plan) = $1)
        -- The row may exist from an earlier run of this statement. If one of the delivery's events matched an expired
        -- receipt, the caller deletes that receipt and runs the statement again.
        on conflict (id, retention) do update
       set own = kept.own || excluded.own, reused = coalesce(excluded.reused || kept.reused, kept.reused, excluded.reused)
     where excluded.own is not null
    returning id, received_at
), late as (
    {NOTE_LATE}
), wanted as (
    select j.*
      from unnest($24::uuid[], $25::int[], $26::int[], $27::text[], $28::bytea[], $29::text[], $30::bigint[],
                  $31::bool[], $32::int[], $33::bool[], $39::timestamptz[], $40::timestamptz[], $41::bool[])
           with ordinality as j(delivery, event, subscription, retention, lane, label, version, whole, wait_ms, eager,
                                received_at, answered_at, is_unsure, ord)
      join receipt using (delivery, event)
     where (select count(*) from delivery) >= 0
       {not_held}
), job as (
    select delivery, event, subscription, retention, lane, label, version, null::int[] as elements, wait_ms, eager,
           received_at, answered_at, is_unsure, ord
      from wanted where not whole
     union all
    -- A handler that processes whole batches gets one job, at the position of the first new event.
    select delivery, event, subscription, retention, lane, label, version, elements, wait_ms, eager,
           received_at, answered_at, is_unsure, ord
      from (select w.*, array_agg(event) over (partition by delivery, subscription) as elements,
                   row_number() over (partition by delivery, subscription order by event) as place
              from wanted w where whole) w
     where place = 1
), unordered as (
    insert into hookgate.jobs (delivery, event, subscription, run, retention, class, version, elements)
    select delivery, event, subscription, 0, retention, 0, version, elements
      from job where lane is null
     order by delivery, event, subscription
    returning 1
), lane as (
    insert into hookgate.lanes as l (lane, subscription, label, state, class, pending, next_seq, due, eager)
    -- Sequence numbers start at the current time in microseconds, so a purged and recreated lane never reuses a number.
    select lane, min(subscription), min(label), 'ready', 0, count(*),
           {FIRST} + count(*),
           now() + max(wait_ms) * interval '1 millisecond', bool_or(eager)
      from job j
     where lane is not null and (select count(*) from unordered) >= 0
     group by lane
     order by lane
        on conflict (lane) do update
       set pending = l.pending + excluded.pending,
           -- An erasure may have removed the label.
           label = excluded.label,
           -- The lane stays locked until the commit, so sequence numbers are assigned in commit order.
           -- They also keep up with the clock, so that a late request can be placed by its time (`place.rs`).
           next_seq = greatest(l.next_seq + excluded.pending, excluded.next_seq),
           state = case l.state when 'idle' then 'ready' else l.state end,
           -- A lane with snoozed jobs also becomes due, because such a job may be waiting for the new event.
           due = case when l.state = 'idle' or l.snoozed > 0 then excluded.due
                      when excluded.eager then least(l.due, excluded.due)
                      else l.due end,
           class = least(l.class, excluded.class)
    returning lane, next_seq
), ordered as (
    insert into hookgate.jobs (delivery, event, subscription, run, retention, class, lane, seq, version, elements,
                               out_of_order)
    select j.delivery, j.event, j.subscription, 0, j.retention, 0, j.lane,
           {seq}, j.version, j.elements, {out_of_order}
      from job j join lane l using (lane)
    returning 1
)
select (select generation from plan) as generation,
       coalesce((select array_agg(delivery) from receipt), '{{}}') as deliveries,
       coalesce((select array_agg(event) from receipt), '{{}}') as events,
       coalesce((select array_agg(id) from delivery), '{{}}') as stored,
       (select count(*) from ordered) as ordered,
       {found}
       -- Read the clock last, after any waits for lane locks.
       clock_timestamp() as at"
    )
}
