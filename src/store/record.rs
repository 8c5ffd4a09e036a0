//! Records incoming deliveries. One statement writes the receipts, deliveries, jobs and lanes of a
//! batch.
//!
//! Because there is only one statement, a gateway can't stall between two writes while holding locks that other
//! gateways need. A busy lane is locked only from near the end of the statement until the commit.
//!
//! For providers whose dedup keys have changed, a second statement runs first: `receipts::carry_over`. It commits on
//! its own, unless the caller has opened a transaction. Behind a connection pooler, the caller always opens one.
//!
//! Each CTE reads from the previous CTE. A CTE that needs no data from the previous one still refers to it, in a
//! condition that is always true, such as `(select count(*) from delivery) >= 0`. This forces the write order receipts
//! → contents (`repeats.rs`) → deliveries → unordered jobs → lanes → ordered jobs. Each CTE sorts its rows, so
//! overlapping batches wait for each other instead of deadlocking.
//!
//! The statement needs one round trip. Separate statements inside BEGIN … COMMIT needed six (docs/DESIGN.md).

use std::sync::LazyLock;

use chrono::{DateTime, Utc};
use sqlx::postgres::PgArguments;
use sqlx::types::Json;
use sqlx::{Arguments, PgConnection, Row};
use uuid::Uuid;

use super::LaneKey;
use super::deliveries::{NOTE_LATE, Sender};
use super::lanes::IDLE_LANE;
use super::receipts::origins::NO_FORMER_WORKER;
use super::repeats::{self, Guard, Repeat};

/// A batch as one array per column, ready to bind. The `push` methods keep each table's arrays the same length. `Debug`
/// is not implemented, because the batch contains payloads.
#[derive(Default)]
pub(crate) struct Batch<'a> {
    item: ItemColumns,
    delivery: DeliveryColumns<'a>,
    job: JobColumns,
    /// The receipts that may already exist under a legacy dedup key.
    rekeyed: Vec<NewReceipt>,
    /// The total size in bytes of the batch's headers and bodies. It is used to preallocate the parameter buffer.
    bytes: usize,
}

#[derive(Debug, Default)]
struct ItemColumns {
    source: Vec<i32>,
    key: Vec<[u8; 16]>,
    delivery: Vec<Uuid>,
    event: Vec<i32>,
    fingerprint: Vec<[u8; 16]>,
    /// Whether to check if this content was already received with another id. If no event in the batch needs the check,
    /// recording uses a cheaper statement.
    repeatable: Vec<bool>,
    /// Whether to withhold the event from handlers if its content was received before.
    parked: Vec<bool>,
    /// Whether the event is withheld from handlers because its type contradicts its body.
    mistyped: Vec<bool>,
}

#[derive(Default)]
struct DeliveryColumns<'a> {
    retention: Vec<&'a str>,
    id: Vec<Uuid>,
    source: Vec<i32>,
    received_at: Vec<DateTime<Utc>>,
    method: Vec<&'a str>,
    target: Vec<&'a str>,
    headers: Vec<&'a [u8]>,
    body: Vec<&'a [u8]>,
    content_type: Vec<Option<&'a str>>,
    secret: Vec<i16>,
    provider_id: Vec<Option<&'a str>>,
    event_type: Vec<Option<&'a str>>,
    ordering_key: Vec<Option<&'a str>>,
    version: Vec<Option<i64>>,
    events: Vec<i32>,
    batch: Vec<Option<&'a serde_json::Value>>,
    no_dedup: Vec<bool>,
    /// The subscriptions that filtered out each delivery's events. Each list is passed as text, because `unnest` would
    /// flatten a nested array.
    filtered: Vec<Option<String>>,
    data_key: Vec<Option<i32>>,
    sender: Vec<Option<Json<&'a Sender>>>,
    origins: Vec<Vec<u8>>,
    handler_keys: Vec<Option<serde_json::Value>>,
    is_released: Vec<bool>,
}

#[derive(Debug, Default)]
struct JobColumns {
    delivery: Vec<Uuid>,
    event: Vec<i32>,
    subscription: Vec<i32>,
    retention: Vec<String>,
    lane: Vec<Option<LaneKey>>,
    label: Vec<Option<String>>,
    version: Vec<Option<i64>>,
    whole: Vec<bool>,
    wait_ms: Vec<i32>,
    eager: Vec<bool>,
}

/// A delivery to insert. `Debug` is not implemented, because the struct contains the payload.
pub(crate) struct NewDelivery<'a> {
    pub(crate) retention: &'a str,
    pub(crate) id: Uuid,
    pub(crate) source: i32,
    pub(crate) received_at: DateTime<Utc>,
    pub(crate) method: &'a str,
    pub(crate) target: &'a str,
    pub(crate) headers: &'a [u8],
    pub(crate) body: &'a [u8],
    pub(crate) content_type: Option<&'a str>,
    pub(crate) secret: i16,
    pub(crate) provider_id: Option<&'a str>,
    pub(crate) event_type: Option<&'a str>,
    pub(crate) ordering_key: Option<&'a str>,
    pub(crate) version: Option<i64>,
    pub(crate) events: i32,
    pub(crate) batch: Option<&'a serde_json::Value>,
    pub(crate) no_dedup: bool,
    /// The subscriptions whose filter condition rejected an event. If the delivery has several events, the `batch`
    /// field records which of them were rejected.
    pub(crate) filtered: Option<Vec<i32>>,
    /// The number of the data key that encrypts `headers` and `body`, if they are encrypted.
    pub(crate) data_key: Option<i32>,
    pub(crate) sender: Option<&'a Sender>,
    /// The origins of the request's events, one after another. See `receipts/origins.rs`.
    pub(crate) origins: Vec<u8>,
    /// The ordering keys at handlers' own locations. See `receive/stored_keys.rs`.
    pub(crate) handler_keys: Option<serde_json::Value>,
    /// Whether the request comes from the quarantine.
    pub(crate) is_released: bool,
}

/// The deduplication record to insert for an event.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NewReceipt {
    pub(crate) source: i32,
    pub(crate) key: [u8; 16],
    /// The dedup key that older releases used for this event. See [`super::receipts::carry_over`].
    pub(crate) former_key: Option<[u8; 16]>,
    pub(crate) delivery: Uuid,
    pub(crate) event: i32,
    pub(crate) fingerprint: [u8; 16],
    /// Whether a body that came before may be a new event. See `receive/duplicates/recurring.rs`.
    pub(crate) may_recur: bool,
    /// Set once the body is found to have returned. See [`super::receipts::Body`].
    pub(crate) turn: Option<[u8; 16]>,
    pub(crate) guard: Guard,
    /// Whether the event's unsigned type contradicts its signed body.
    pub(crate) mistyped: bool,
}

/// A job to insert. It runs a subscription's handler on one event, or on a whole batch.
#[derive(Debug, Clone)]
pub(crate) struct NewJob {
    pub(crate) delivery: Uuid,
    pub(crate) event: i32,
    pub(crate) subscription: i32,
    pub(crate) retention: String,
    /// The key and display label of the job's lane, if it has one.
    pub(crate) lane: Option<(LaneKey, String)>,
    pub(crate) version: Option<i64>,
    /// The job's events, if the handler processes whole batches. For such a handler, recording creates one job per
    /// delivery and subscription, containing only the new events.
    pub(crate) elements: Option<Vec<i32>>,
    /// How long an idle lane waits before starting this job, so that events that arrive out of order can be sorted.
    pub(crate) wait_ms: i32,
    /// Whether adding this job lets its lane run immediately, even if the lane is waiting to retry an earlier job.
    pub(crate) eager: bool,
}

impl<'a> Batch<'a> {
    pub(crate) fn push_delivery(&mut self, d: NewDelivery<'a>) {
        self.bytes += d.headers.len() + d.body.len();
        let c = &mut self.delivery;
        c.retention.push(d.retention);
        c.id.push(d.id);
        c.source.push(d.source);
        c.received_at.push(d.received_at);
        c.method.push(d.method);
        c.target.push(d.target);
        c.headers.push(d.headers);
        c.body.push(d.body);
        c.content_type.push(d.content_type);
        c.secret.push(d.secret);
        c.provider_id.push(d.provider_id);
        c.event_type.push(d.event_type);
        c.ordering_key.push(d.ordering_key);
        c.version.push(d.version);
        c.events.push(d.events);
        c.batch.push(d.batch);
        c.no_dedup.push(d.no_dedup);
        c.filtered.push(d.filtered.as_deref().map(array));
        c.data_key.push(d.data_key);
        c.sender.push(d.sender.map(Json));
        c.origins.push(d.origins);
        c.handler_keys.push(d.handler_keys);
        c.is_released.push(d.is_released);
    }

    pub(crate) fn push_receipt(&mut self, r: &NewReceipt) {
        self.rekeyed.extend(r.former_key.map(|_| *r));
        self.item.source.push(r.source);
        self.item.key.push(r.key);
        self.item.delivery.push(r.delivery);
        self.item.event.push(r.event);
        self.item.fingerprint.push(r.fingerprint);
        self.item.repeatable.push(r.guard != Guard::Off);
        self.item.parked.push(r.guard == Guard::Park);
        self.item.mistyped.push(r.mistyped);
    }

    pub(crate) fn push_job(&mut self, job: NewJob) {
        let (lane, label) = job.lane.unzip();
        self.job.delivery.push(job.delivery);
        self.job.event.push(job.event);
        self.job.subscription.push(job.subscription);
        self.job.retention.push(job.retention);
        self.job.lane.push(lane);
        self.job.label.push(label);
        self.job.version.push(job.version);
        self.job.whole.push(job.elements.is_some());
        self.job.wait_ms.push(job.wait_ms);
        self.job.eager.push(job.eager);
    }
}

/// The result of writing a batch of deliveries to the database.
#[derive(Debug)]
pub(crate) struct Written {
    /// The registry's current generation. If the batch was planned for a different generation, nothing was written.
    pub(crate) generation: i64,
    /// The events that are new, as (delivery, event). The rest were recorded before.
    pub(crate) new: Vec<(Uuid, i32)>,
    /// The ids of the deliveries that were inserted. A delivery is inserted if it has a new event, or no events at all.
    pub(crate) stored: Vec<Uuid>,
    /// The events whose signed content came before under another id, or whose type contradicts their body.
    pub(crate) repeats: Vec<Repeat>,
    /// The database's current time, which the gateway uses for the timestamps in new delivery ids.
    pub(crate) at: DateTime<Utc>,
}

/// The [`RECORD`] statement, ready to run.
static RECORD_PLAIN: LazyLock<String> = LazyLock::new(|| {
    RECORD
        .replace("<no former worker>", NO_FORMER_WORKER)
        .replace("<note late>", NOTE_LATE)
        .replace("<idle lane>", &IDLE_LANE.as_secs().to_string())
});

/// A variant of the [`RECORD`] statement that also detects content already received with a different event id.
static RECORD_LOOKING: LazyLock<String> = LazyLock::new(|| repeats::looking(&RECORD_PLAIN));

const RECORD: &str = r"
with plan as materialized (
    -- Lock the registry until the commit. Otherwise the registry could change while this statement waits for a lane,
    -- and jobs would be created from outdated subscriptions.
    select generation from hookgate.registry for key share
), receipt as (
    insert into hookgate.receipts (source, key, delivery, event, fingerprint)
    select i.source, i.key, i.delivery, i.event, i.fingerprint
      from unnest($2::int[], $3::bytea[], $4::uuid[], $5::int[], $6::bytea[])
           with ordinality as i(source, key, delivery, event, fingerprint, ord)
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
-- <again>
), delivery as (
    insert into hookgate.deliveries as kept
           (retention, id, source, received_at, method, target, headers, body, content_type, secret,
            provider_id, event_type, ordering_key, version, events, batch, no_dedup, filtered, data_key, sender, origins,
            handler_keys, reused, own
            -- <columns>
           )
    select d.retention, d.id, d.source, d.received_at, d.method, d.target, d.headers, d.body, d.content_type, d.secret,
           d.provider_id, d.event_type, d.ordering_key, d.version, d.events, d.batch, d.no_dedup, d.filtered::int[],
           d.data_key, d.sender, case when <no former worker> then d.origins end, d.handler_keys,
           (select u.reused from reused u where u.delivery = d.id),
           case when d.events > 1
                then (select array_agg(r.event order by r.event) from receipt r where r.delivery = d.id) end
           -- <values>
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
    <note late>
), wanted as (
    select j.*
      from unnest($24::uuid[], $25::int[], $26::int[], $27::text[], $28::bytea[], $29::text[], $30::bigint[],
                  $31::bool[], $32::int[], $33::bool[])
           with ordinality as j(delivery, event, subscription, retention, lane, label, version, whole, wait_ms, eager, ord)
      join receipt using (delivery, event)
     where (select count(*) from delivery) >= 0
       -- <not held>
), job as (
    select delivery, event, subscription, retention, lane, label, version, null::int[] as elements, wait_ms, eager, ord
      from wanted where not whole
     union all
    -- A handler that processes whole batches gets one job, at the position of the first new event.
    select delivery, event, subscription, retention, lane, label, version, elements, wait_ms, eager, ord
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
           (extract(epoch from clock_timestamp()) * 1000000)::bigint + count(*),
           now() + max(wait_ms) * interval '1 millisecond', bool_or(eager)
      from job
     where lane is not null and (select count(*) from unordered) >= 0
     group by lane
     order by lane
        on conflict (lane) do update
       set pending = l.pending + excluded.pending,
           -- An erasure may have removed the label.
           label = excluded.label,
           -- The lane stays locked until the commit, so sequence numbers are assigned in commit order.
           -- They also keep up with the clock, so that a released request can be placed by its time of receipt.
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
           least(l.next_seq - count(*) over (partition by j.lane)
                            + row_number() over (partition by j.lane order by j.ord) - 1,
                 (extract(epoch from released.received_at) * 1000000)::bigint + j.event),
           j.version, j.elements,
           -- A later job may have run in a lane that has been purged since. Lanes with `order = latest` are kept.
           coalesce(released.received_at < now() - <idle lane> * interval '1 second' and not j.eager, false)
      from job j join lane l using (lane)
      -- A released request's job gets the place that it would have had.
      left join unnest($8::uuid[], $10::timestamptz[], $39::bool[]) as released(id, received_at, is_released)
             on released.id = j.delivery and released.is_released
    returning 1
)
select (select generation from plan) as generation,
       coalesce((select array_agg(delivery) from receipt), '{}') as deliveries,
       coalesce((select array_agg(event) from receipt), '{}') as events,
       coalesce((select array_agg(id) from delivery), '{}') as stored,
       (select count(*) from ordered) as ordered,
       -- <found>
       -- Read the clock last, after any waits for lane locks.
       clock_timestamp() as at";

/// The number of parameters of [`RECORD_LOOKING`].
const ARGUMENTS: usize = 42;
/// Approximate size in bytes of the SQL parameters for one delivery and its job, excluding headers and body.
const REST_OF_A_ROW: usize = 640;

/// Formats numbers as the text of a Postgres array.
fn array(numbers: &[i32]) -> String {
    format!("{{{}}}", numbers.iter().map(i32::to_string).collect::<Vec<_>>().join(","))
}

/// Writes a batch of deliveries. Writes nothing if the registry has changed since `generation`, because the batch's
/// jobs were planned for that version.
pub(crate) async fn record(conn: &mut PgConnection, generation: i64, batch: &Batch<'_>) -> sqlx::Result<Written> {
    super::receipts::carry_over(&mut *conn, &batch.rekeyed).await?;
    let (item, delivery, job) = (&batch.item, &batch.delivery, &batch.job);
    // Reserve the whole size at once, because the buffer would be copied each time it grows.
    let mut arguments = PgArguments::default();
    arguments.reserve(ARGUMENTS, batch.bytes + delivery.id.len() * REST_OF_A_ROW);
    let looks = item.repeatable.contains(&true) || item.mistyped.contains(&true);
    let statement = if looks { RECORD_LOOKING.as_str() } else { RECORD_PLAIN.as_str() };
    let mut query = sqlx::query_with(statement, arguments)
        .bind(generation)
        .bind(&item.source)
        .bind(&item.key)
        .bind(&item.delivery)
        .bind(&item.event)
        .bind(&item.fingerprint)
        .bind(&delivery.retention)
        .bind(&delivery.id)
        .bind(&delivery.source)
        .bind(&delivery.received_at)
        .bind(&delivery.method)
        .bind(&delivery.target)
        .bind(&delivery.headers)
        .bind(&delivery.body)
        .bind(&delivery.content_type)
        .bind(&delivery.secret)
        .bind(&delivery.provider_id)
        .bind(&delivery.event_type)
        .bind(&delivery.ordering_key)
        .bind(&delivery.version)
        .bind(&delivery.events)
        .bind(&delivery.batch)
        .bind(&delivery.no_dedup)
        .bind(&job.delivery)
        .bind(&job.event)
        .bind(&job.subscription)
        .bind(&job.retention)
        .bind(&job.lane)
        .bind(&job.label)
        .bind(&job.version)
        .bind(&job.whole)
        .bind(&job.wait_ms)
        .bind(&job.eager)
        .bind(&delivery.filtered)
        .bind(&delivery.data_key)
        .bind(&delivery.sender)
        .bind(&delivery.origins)
        .bind(&delivery.handler_keys)
        .bind(&delivery.is_released);
    if looks {
        query = query.bind(&item.repeatable).bind(&item.parked).bind(&item.mistyped);
    }
    let row = query.fetch_one(conn).await?;
    let deliveries: Vec<Uuid> = row.try_get("deliveries")?;
    let events: Vec<i32> = row.try_get("events")?;
    Ok(Written {
        generation: row.try_get("generation")?,
        new: deliveries.into_iter().zip(events).collect(),
        stored: row.try_get("stored")?,
        repeats: if looks { Repeat::all(&row)? } else { Vec::new() },
        at: row.try_get("at")?,
    })
}
