//! The statement that records a batch, put together from the parts that the batch needs.
//!
//! Because there is only one statement, a gateway can't stall between two writes while holding locks that other
//! gateways need. A busy lane is locked only from near the end of the statement until the commit.
//!
//! Each CTE reads from the previous CTE. A CTE that needs no data from the previous one still refers to it, in a
//! condition that is always true, such as `(select count(*) from delivery) >= 0`. This forces the write order receipts
//! → contents (`repeats.rs`) → deliveries → unordered jobs → lanes → ordered jobs. Each CTE sorts its rows, so
//! overlapping batches wait for each other instead of deadlocking.
//!
//! The statement needs one round trip. Separate statements inside BEGIN … COMMIT needed six.
//!
//! The deliveries' arrays are unnested in a select list. In `from`, Postgres would first copy them into tuple stores.
//! <https://www.postgresql.org/docs/current/xfunc-sql.html#XFUNC-SQL-FUNCTIONS-RETURNING-SET>
//!
//! The first array of each `unnest` is in a subquery, which hides its length. Otherwise a plan for a small batch looks
//! cheaper than the general one, and Postgres plans every batch anew.
//! <https://www.postgresql.org/docs/current/sql-prepare.html#SQL-PREPARE-NOTES>

use std::sync::OnceLock;

use super::OTHER_IDS;
use super::offer::{self, Claiming};
use crate::sql::config::registry::generation_sql;
use crate::sql::ordering::place::{self, FIRST};
use crate::sql::requests::deliveries::NOTE_LATE;
use crate::sql::requests::repeats::{self, Clauses};

const GENERATION: &str = generation_sql!();

/// The optional parts of the statement. Postgres sets up every part at each execution, even one that gets no rows.
#[derive(Debug, Clone, Copy)]
pub(super) struct Needs {
    /// The check for repeated content.
    pub(super) repeats: bool,
    /// The check of endpoints' ids.
    pub(super) endpoints: bool,
    /// Jobs of handlers that process whole batches.
    pub(super) whole: bool,
    /// Jobs in lanes.
    pub(super) lanes: bool,
    /// Jobs that wait on purpose.
    pub(super) delays: bool,
    /// Jobs of a source with `tenant_from`.
    pub(super) tenants: bool,
    /// Jobs that are claimed at once.
    pub(super) offer: bool,
}

/// The statement with these parts. It accepts the parameters of those that it lacks, because sqlx declares their types.
pub(super) fn text(needs: Needs) -> &'static str {
    static TEXTS: [OnceLock<String>; 128] = [const { OnceLock::new() }; 128];
    let Needs {
        repeats,
        endpoints,
        whole,
        lanes,
        delays,
        tenants,
        offer,
    } = needs;
    let index = [repeats, endpoints, whole, lanes, delays, tenants, offer]
        .into_iter()
        .fold(0, |index, part| 2 * index + usize::from(part));
    TEXTS[index].get_or_init(|| statement(needs))
}

/// The generation, unless an endpoint's ids are not those in the five parameters from `first`. Creating an endpoint does
/// not raise the generation, so that does not tell if a restored backup has given its ids to another tenant.
fn unless_other_ids(first: usize) -> String {
    let [sources, names, subscriptions, of_sources, parents]: [usize; 5] =
        std::array::from_fn(|n| first + n);
    format!(
        "case when exists (select from unnest((select ${sources}::int[]), ${names}::text[]) as e(id, name)
                            where (select s.name from hookgate.sources s where s.id = e.id) is distinct from e.name)
                or exists (select from unnest((select ${subscriptions}::int[]), ${of_sources}::int[], ${parents}::int[])
                                       as e(id, source, parent)
                            where (select u.source = e.source and u.parent = e.parent
                                     from hookgate.subscriptions u where u.id = e.id) is not true)
              then {OTHER_IDS} else {GENERATION} end"
    )
}

fn statement(needs: Needs) -> String {
    let (clauses, next_parameter) = if needs.repeats {
        (repeats::CLAUSES, 47)
    } else {
        (Clauses::default(), 44)
    };
    let Clauses {
        again,
        columns,
        values,
        not_held,
        found,
    } = clauses;
    let tenant_key = if needs.tenants {
        format!("(${next_parameter}::bigint[])[j.ord]")
    } else {
        "null::bigint".to_owned()
    };
    let next_parameter = next_parameter + usize::from(needs.tenants);
    let claiming = if needs.offer {
        Claiming::at(next_parameter)
    } else {
        Claiming::none()
    };
    let Claiming {
        worker,
        claim,
        may_start,
        ..
    } = &claiming;
    let next_parameter = next_parameter + if needs.offer { offer::PARAMETERS } else { 0 };
    let generation = if needs.endpoints {
        unless_other_ids(next_parameter)
    } else {
        GENERATION.to_owned()
    };
    let whole = if needs.whole { WHOLE } else { "" };
    let times = if needs.delays {
        DELAYED
    } else {
        "now(), null, null"
    };
    let lanes = if needs.lanes {
        in_lanes(times, &claiming)
    } else {
        String::new()
    };
    let jobs = if needs.lanes {
        "(table unordered union all table ordered) j"
    } else {
        "unordered"
    };
    let taken = match needs.offer {
        true => format!(
            "array(select (delivery, subscription, seq) from {jobs} where attempt = 1) as taken,"
        ),
        false => String::new(),
    };
    let start = start_if("may_start");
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
      from unnest((select $2::int[]), $3::bytea[], $4::uuid[], $5::int[], $6::bytea[], $42::bool[])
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
           d.data_key, d.sender, d.origins, d.handler_keys,
           (select u.reused from reused u where u.delivery = d.id),
           case when d.events > 1
                then (select array_agg(r.event order by r.event) from receipt r where r.delivery = d.id) end
           {values}
      from (select unnest((select $7::text[])), unnest($8::uuid[]), unnest($9::int[]), unnest($10::timestamptz[]),
                   unnest($11::text[]), unnest($12::text[]), unnest($13::bytea[]), unnest($14::bytea[]),
                   unnest($15::text[]), unnest($16::smallint[]), unnest($17::text[]), unnest($18::text[]),
                   unnest($19::text[]), unnest($20::bigint[]), unnest($21::int[]), unnest($22::jsonb[]),
                   unnest($23::bool[]), unnest($34::text[]), unnest($35::int[]), unnest($36::jsonb[]),
                   unnest($37::bytea[]), unnest($38::jsonb[]))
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
    select j.*, {tenant_key} as tenant_key, {may_start} as may_start
      from unnest((select $24::uuid[]), $25::int[], $26::int[], $27::text[], $28::bytea[], $29::text[], $30::bigint[],
                  $31::bool[], $32::int[], $33::bool[], $39::timestamptz[], $40::timestamptz[], $41::bool[], $43::bigint[])
           with ordinality as j(delivery, event, subscription, retention, lane, label, version, whole, wait_ms, eager,
                                received_at, answered_at, is_unsure, object, ord)
      join receipt using (delivery, event)
     where (select count(*) from delivery) >= 0
       {not_held}
), job as (
    select delivery, event, subscription, retention, lane, label, version, null::int[] as elements, wait_ms, eager,
           received_at, answered_at, is_unsure, object, ord, tenant_key, may_start
      from wanted where not whole
{whole}
), unordered as (
    insert into hookgate.jobs (delivery, event, subscription, run, retention, class, version, elements, tenant_key,
                               due, waits_since, quiet_ms, state, attempt, started_at, worker, claim)
    select delivery, event, subscription, 0, retention, 0, version, elements, tenant_key, {times},
           {start}, case when may_start then {worker} end, case when may_start then {claim} end
      from job j where lane is null
     order by delivery, event, subscription
    returning delivery, subscription, seq, attempt
{lanes}
)
select (select generation from plan) as generation,
       coalesce((select array_agg(delivery) from receipt), '{{}}') as deliveries,
       coalesce((select array_agg(event) from receipt), '{{}}') as events,
       coalesce((select array_agg(id) from delivery), '{{}}') as stored,
       (select count(*) from {jobs}) as jobs,
       {taken}
       {found}
       -- Read the clock last, after any waits for lane locks.
       clock_timestamp() as at"
    )
}

/// `due`, `waits_since` and `quiet_ms` of the job `j`.
const DELAYED: &str = "
    now() + coalesce((select (routing ->> 'delay_ms')::int from hookgate.routes where id = j.subscription), 0) * interval '1 ms',
    (select now() from hookgate.routes where id = j.subscription and routing ? 'delay_ms'),
    (select (routing ->> 'quiet_ms')::int from hookgate.routes where id = j.subscription)";

/// A new job's `state`, `attempt` and `started_at`.
fn start_if(is_claimed: &str) -> String {
    format!(
        "case when {is_claimed} then 'running' else 'ready' end, ({is_claimed})::int, case when {is_claimed} then now() end"
    )
}

/// The rest of the CTE `job`.
const WHOLE: &str = "
     union all
    -- A handler that processes whole batches gets one job, at the position of the first new event.
    select delivery, event, subscription, retention, lane, label, version, elements, wait_ms, eager,
           received_at, answered_at, is_unsure, object, ord, tenant_key, may_start
      from (select w.*, array_agg(event) over (partition by delivery, subscription) as elements,
                   row_number() over (partition by delivery, subscription order by event) as place
              from wanted w where whole) w
     where place = 1";

/// The CTEs `lane` and `ordered`.
fn in_lanes(
    times: &str,
    Claiming {
        worker,
        claim,
        takes_lane,
        ..
    }: &Claiming,
) -> String {
    let start = start_if("l.is_taken");
    let end = "l.next_seq - count(*) over (partition by j.lane) + row_number() over (partition by j.lane order by j.ord) - 1";
    let (seq, out_of_order) = place::of_job(end);
    format!(
        "
), lane as (
    insert into hookgate.lanes as l (lane, subscription, label, state, class, pending, next_seq, due, eager, tenant_key,
                                     worker, claim)
    -- Sequence numbers start at the current time in microseconds, so a purged and recreated lane never reuses a number.
    select lane, min(subscription), min(label), case when bool_and(may_start) then 'claimed' else 'ready' end, 0, count(*),
           {FIRST} + count(*),
           now() + max(wait_ms) * interval '1 millisecond', bool_or(eager), min(tenant_key),
           case when bool_and(may_start) then {worker} end, case when bool_and(may_start) then {claim} end
      from job j
     where lane is not null and (select count(*) from unordered) >= 0
     group by lane
     order by lane
        on conflict (lane) do update
       set pending = l.pending + excluded.pending,
           -- An erasure may have removed the label.
           label = excluded.label, tenant_key = excluded.tenant_key,
           -- The lane stays locked until the commit, so sequence numbers are assigned in commit order.
           -- They also keep up with the clock, so that a late request can be placed by its time (`place.rs`).
           next_seq = greatest(l.next_seq + excluded.pending, excluded.next_seq),
           state = case when {takes_lane} then 'claimed' when l.state = 'idle' then 'ready' else l.state end,
           worker = case when {takes_lane} then excluded.worker else l.worker end,
           claim = case when {takes_lane} then excluded.claim else l.claim end,
           -- A lane with snoozed jobs also becomes due, because such a job may be waiting for the new event.
           due = case when l.state = 'idle' then excluded.due
                      when l.snoozed > 0 then least(greatest(l.due, now()), excluded.due)
                      when excluded.eager then least(l.due, excluded.due)
                      else l.due end,
           class = least(l.class, excluded.class)
    returning lane, next_seq, (worker = {worker} and claim = {claim}) is true as is_taken
), ordered as (
    insert into hookgate.jobs (delivery, event, subscription, run, retention, class, lane, seq, object, version, elements,
                               tenant_key, out_of_order, due, waits_since, quiet_ms, state, attempt, started_at)
    select j.delivery, j.event, j.subscription, 0, j.retention, 0, j.lane,
           {seq}, j.object, j.version, j.elements, j.tenant_key, {out_of_order}, {times}, {start}
      -- Every row has a match. A full join is never a nested loop, which would compare every job with every lane.
      from (select * from job where lane is not null) j full join lane l using (lane)
    returning delivery, subscription, seq, attempt"
    )
}

#[cfg(test)]
mod tests {
    use sqlx::{AssertSqlSafe, Row};

    use super::*;
    use hookgate_testkit::postgres::database;

    /// Planning takes longer than recording, so Postgres must settle on one plan. That also runs for thousands of events.
    #[tokio::test]
    async fn one_plan_serves_all_batches_and_does_not_compare_every_event_with_every_other() {
        let database = database().await;
        let pool = database.pool().await;
        for [whole, lanes, offer] in (0..8).map(|bits| [1, 2, 4].map(|bit| bits & bit > 0)) {
            let offered = if offer {
                ", gen_random_uuid(), 1, '{}', '{}', '{}'"
            } else {
                ""
            };
            let execute = format!("execute recording(-1{}{offered});", ", '{null}'".repeat(45));
            let script = format!(
                "set enable_seqscan = off; set jit = off; prepare recording as {}; {} explain {execute} deallocate recording",
                text(Needs {
                    repeats: true,
                    endpoints: false,
                    whole,
                    lanes,
                    delays: whole,
                    tenants: false,
                    offer
                }),
                execute.repeat(5),
            );
            let rows = sqlx::raw_sql(AssertSqlSafe(script))
                .fetch_all(&pool)
                .await
                .unwrap();
            let plan = rows[5..]
                .iter()
                .map(|row| row.get::<&str, _>(0))
                .collect::<Vec<_>>()
                .join("\n");
            // A custom plan has the generation's value in it.
            assert!(
                !plan.contains("'-1'") && !plan.contains("Join Filter"),
                "{plan}"
            );
        }
    }
}
