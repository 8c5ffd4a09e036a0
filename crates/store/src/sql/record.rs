//! Records incoming deliveries. One statement writes the receipts, deliveries, jobs and lanes of a
//! batch.
//!
//! For providers whose dedup keys have changed, a second statement runs first: `receipts::carry_over`. It commits on
//! its own, unless the caller has opened a transaction. Behind a connection pooler, the caller always opens one.

mod offer;
mod statement;

use std::collections::HashMap;

use chrono::{DateTime, Utc};
use sqlx::postgres::PgBindIterExt;
use sqlx::types::Json;
use sqlx::{PgConnection, Row};
use uuid::Uuid;

pub use self::offer::{Offer, Taken};
use self::statement::Needs;
use super::config::sources::OwnIds;
use super::ordering::place::Place;
use super::queue::jobs::Job;
use super::requests::deliveries::Sender;
use super::requests::receipts;
use super::requests::repeats::{Guard, Repeat};
use super::requests::request_events::RequestEvents;
use super::{LaneKey, Statement};

/// The rows of the requests that are recorded together. `Debug` is not implemented, because they contain payloads.
#[derive(Default)]
pub struct NewRows<'a> {
    pub deliveries: Vec<NewDelivery<'a>>,
    pub receipts: Vec<NewReceipt>,
    pub jobs: Vec<NewJob>,
    /// The names of the endpoints among the sources, and the ids that the rows have for them.
    pub endpoints: Vec<(&'a str, &'a OwnIds)>,
}

/// A delivery to insert. `Debug` is not implemented, because the struct contains the payload.
pub struct NewDelivery<'a> {
    pub retention: &'a str,
    pub id: Uuid,
    pub source: i32,
    pub received_at: DateTime<Utc>,
    pub method: &'a str,
    pub target: &'a str,
    pub headers: &'a [u8],
    pub body: &'a [u8],
    pub content_type: Option<&'a str>,
    pub secret: i16,
    pub provider_id: Option<&'a str>,
    pub event_type: Option<&'a str>,
    pub ordering_key: Option<&'a str>,
    pub version: Option<i64>,
    pub events: i32,
    pub batch: Option<&'a RequestEvents>,
    pub no_dedup: bool,
    /// The subscriptions whose filter condition rejected an event. If the delivery has several events, the `batch`
    /// field records which of them were rejected.
    pub filtered: Option<Vec<i32>>,
    /// The number of the data key that encrypts `headers` and `body`, if they are encrypted.
    pub data_key: Option<i32>,
    pub sender: Option<&'a Sender>,
    /// The origins of the request's events, one after another. See `receipts/origins.rs`.
    pub origins: Vec<u8>,
    /// The ordering keys at handlers' own locations. See `receive/routing/stored_keys.rs`.
    pub handler_keys: Option<serde_json::Value>,
    /// Set if the request may be recorded late. Otherwise its jobs go to the end of their lanes.
    pub place: Option<Place>,
}

/// The deduplication record to insert for an event.
#[derive(Debug, Clone, Copy)]
pub struct NewReceipt {
    pub source: i32,
    pub key: [u8; 16],
    /// The dedup key that older releases used for this event. See `receipts::carry_over`.
    pub former_key: Option<[u8; 16]>,
    pub delivery: Uuid,
    pub event: i32,
    pub fingerprint: [u8; 16],
    /// Whether a body that came before may be a new event. See `receive/record/duplicates/recurring.rs`.
    pub may_recur: bool,
    /// Whether repair has found the event missing. See [`receipts::Receipt::by_id`].
    pub by_id: bool,
    /// Set once the body is found to have returned. See [`receipts::ReceiptBody`].
    pub turn: Option<[u8; 16]>,
    pub guard: Guard,
    /// Whether the event's unsigned type contradicts its signed body.
    pub mistyped: bool,
}

/// A job to insert. It runs a subscription's handler on one event, or on a whole batch.
#[derive(Debug, Clone)]
pub struct NewJob {
    pub delivery: Uuid,
    pub event: i32,
    pub subscription: i32,
    pub tenant_key: Option<crate::tenant::TenantKey>,
    pub retention: String,
    /// The key and display label of the job's lane, if it has one.
    pub lane: Option<(LaneKey, String)>,
    /// `None` if the job has no lane, or if its object is left for a worker to read.
    pub object: Option<crate::object::ObjectKey>,
    pub version: Option<i64>,
    /// The job's events, if the handler processes whole batches. For such a handler, recording creates one job per
    /// delivery and subscription, containing only the new events.
    pub elements: Option<Vec<i32>>,
    /// How long an idle lane waits before starting this job, so that events that arrive out of order can be sorted.
    pub wait_ms: i32,
    /// Whether the job itself is due only after its subscription's `delay_ms`.
    pub is_delayed: bool,
    /// Whether adding this job lets its lane run immediately, even if the lane is waiting to retry an earlier job.
    pub eager: bool,
}

impl NewJob {
    /// The job during its first attempt, without the `seq` and `due` that the database gives it.
    pub fn first_attempt(&self) -> Job {
        Job {
            subscription: self.subscription,
            tenant_key: self.tenant_key,
            retention: self.retention.clone(),
            lane: self.lane.as_ref().map(|(lane, _)| *lane),
            elements: self.elements.clone(),
            object: self.object,
            version: self.version,
            ..Job::first_attempt(self.delivery, self.event)
        }
    }

    /// The queue of first attempts that the job joins.
    pub fn queue(&self) -> super::claim::Queue {
        super::claim::Queue {
            subscription: self.subscription,
            tenant_key: self.tenant_key,
            class: 0,
            in_lanes: self.lane.is_some(),
        }
    }
}

/// The result of writing a batch of deliveries to the database.
#[derive(Debug)]
pub struct RecordedRows {
    /// The registry's current generation, or [`OTHER_IDS`]. If the batch was planned for a different generation, nothing
    /// was written.
    pub generation: i64,
    /// The events that are new, as (delivery, event). The rest were recorded before.
    pub new: Vec<(Uuid, i32)>,
    /// The ids of the deliveries that were inserted. A delivery is inserted if it has a new event, or no events at all.
    pub stored: Vec<Uuid>,
    /// The events whose signed content came before under another id, or whose type contradicts their body.
    pub repeats: Vec<Repeat>,
    pub taken: Taken,
    /// Whether any of the new jobs still needs a worker.
    pub has_queued: bool,
    /// The database's current time, which the gateway uses for the timestamps in new delivery ids.
    pub at: DateTime<Utc>,
}

/// Stands for the generation if an endpoint of the batch does not have the ids that it was given.
pub const OTHER_IDS: i64 = -2;

/// The most parameters that the statement has.
const ARGUMENTS: usize = 57;
/// Approximate size in bytes of the SQL parameters for one delivery and its job, excluding headers and body.
const REST_OF_A_ROW: usize = 640;

/// Writes a batch of deliveries. Writes nothing if the registry has changed since `generation`, because the batch's
/// jobs were planned for that version. Claims those jobs of the `offer` that may start.
pub async fn record(
    conn: &mut PgConnection,
    generation: i64,
    batch: &NewRows<'_>,
    offer: Option<&Offer>,
) -> sqlx::Result<RecordedRows> {
    let rekeyed: Vec<_> = batch
        .receipts
        .iter()
        .filter(|receipt| receipt.former_key.is_some())
        .copied()
        .collect();
    receipts::carry_over(&mut *conn, &rekeyed).await?;
    let needs = Needs {
        repeats: batch
            .receipts
            .iter()
            .any(|receipt| receipt.guard != Guard::Off || receipt.mistyped),
        endpoints: !batch.endpoints.is_empty(),
        whole: batch.jobs.iter().any(|job| job.elements.is_some()),
        tenants: batch.jobs.iter().any(|job| job.tenant_key.is_some()),
        delays: batch.jobs.iter().any(|job| job.is_delayed),
        lanes: batch.jobs.iter().any(|job| job.lane.is_some()),
        offer: offer.is_some(),
    };
    if batch.deliveries.is_empty() {
        // An empty batch prepares a connection for the first requests, whose jobs may be in lanes.
        query(
            generation,
            batch,
            offer,
            Needs {
                lanes: true,
                ..needs
            },
        )
        .run(&mut *conn)
        .await?;
    }
    let row = query(generation, batch, offer, needs).row(conn).await?;
    let deliveries: Vec<Uuid> = row.try_get("deliveries")?;
    let events: Vec<i32> = row.try_get("events")?;
    let taken = if needs.offer {
        offer::taken(&row)?
    } else {
        Taken::new()
    };
    Ok(RecordedRows {
        has_queued: row.try_get::<i64, _>("jobs")? > taken.len() as i64,
        taken,
        generation: row.try_get("generation")?,
        new: deliveries.into_iter().zip(events).collect(),
        stored: row.try_get("stored")?,
        repeats: if needs.repeats {
            Repeat::all(&row)?
        } else {
            Vec::new()
        },
        at: row.try_get("at")?,
    })
}

/// Chooses the statement, and binds each column of the batch as an array.
fn query(generation: i64, batch: &NewRows<'_>, offer: Option<&Offer>, needs: Needs) -> Statement {
    let NewRows {
        deliveries,
        receipts,
        jobs,
        endpoints,
    } = batch;
    let size = deliveries
        .iter()
        .map(|d| d.headers.len() + d.body.len() + REST_OF_A_ROW)
        .sum();
    let places = places(batch);
    let mut query = Statement::with_capacity(statement::text(needs), ARGUMENTS, size)
        .bind(generation)
        // $2 to $6
        .bind(receipts.iter().map(|r| r.source).bind_iter())
        .bind(receipts.iter().map(|r| r.key).bind_iter())
        .bind(receipts.iter().map(|r| r.delivery).bind_iter())
        .bind(receipts.iter().map(|r| r.event).bind_iter())
        .bind(receipts.iter().map(|r| r.fingerprint).bind_iter())
        // $7 to $23
        .bind(deliveries.iter().map(|d| d.retention).bind_iter())
        .bind(deliveries.iter().map(|d| d.id).bind_iter())
        .bind(deliveries.iter().map(|d| d.source).bind_iter())
        .bind(deliveries.iter().map(|d| d.received_at).bind_iter())
        .bind(deliveries.iter().map(|d| d.method).bind_iter())
        .bind(deliveries.iter().map(|d| d.target).bind_iter())
        .bind(deliveries.iter().map(|d| d.headers).bind_iter())
        .bind(deliveries.iter().map(|d| d.body).bind_iter())
        .bind(deliveries.iter().map(|d| d.content_type).bind_iter())
        .bind(deliveries.iter().map(|d| d.secret).bind_iter())
        .bind(deliveries.iter().map(|d| d.provider_id).bind_iter())
        .bind(deliveries.iter().map(|d| d.event_type).bind_iter())
        .bind(deliveries.iter().map(|d| d.ordering_key).bind_iter())
        .bind(deliveries.iter().map(|d| d.version).bind_iter())
        .bind(deliveries.iter().map(|d| d.events).bind_iter())
        .bind(deliveries.iter().map(|d| d.batch).bind_iter())
        .bind(deliveries.iter().map(|d| d.no_dedup).bind_iter())
        // $24 to $33
        .bind(jobs.iter().map(|j| j.delivery).bind_iter())
        .bind(jobs.iter().map(|j| j.event).bind_iter())
        .bind(jobs.iter().map(|j| j.subscription).bind_iter())
        .bind(jobs.iter().map(|j| j.retention.as_str()).bind_iter())
        .bind(
            jobs.iter()
                .map(|j| j.lane.as_ref().map(|(key, _)| *key))
                .bind_iter(),
        )
        .bind(
            jobs.iter()
                .map(|j| j.lane.as_ref().map(|(_, label)| label.as_str()))
                .bind_iter(),
        )
        .bind(jobs.iter().map(|j| j.version).bind_iter())
        .bind(jobs.iter().map(|j| j.elements.is_some()).bind_iter())
        .bind(jobs.iter().map(|j| j.wait_ms).bind_iter())
        .bind(jobs.iter().map(|j| j.eager).bind_iter())
        // $34 to $38. Each list in `filtered` is passed as text, because `unnest` would flatten a nested array.
        .bind(
            deliveries
                .iter()
                .map(|d| d.filtered.as_deref().map(array))
                .bind_iter(),
        )
        .bind(deliveries.iter().map(|d| d.data_key).bind_iter())
        .bind(deliveries.iter().map(|d| d.sender.map(Json)).bind_iter())
        .bind(deliveries.iter().map(|d| d.origins.as_slice()).bind_iter())
        .bind(
            deliveries
                .iter()
                .map(|d| d.handler_keys.as_ref())
                .bind_iter(),
        )
        // $39 to $41
        .bind(places.iter().map(|p| p.map(|p| p.received_at)).bind_iter())
        .bind(places.iter().map(|p| p.map(|p| p.answered_at)).bind_iter())
        .bind(places.iter().map(|p| p.map(|p| p.is_unsure)).bind_iter())
        // $42 and $43
        .bind(receipts.iter().map(|r| r.by_id.then_some(true)).bind_iter())
        .bind(jobs.iter().map(|j| j.object).bind_iter());
    if needs.repeats {
        // $44 to $46
        query = query
            .bind(receipts.iter().map(|r| r.guard != Guard::Off).bind_iter())
            .bind(receipts.iter().map(|r| r.guard == Guard::Park).bind_iter())
            .bind(receipts.iter().map(|r| r.mistyped).bind_iter());
    }
    if needs.tenants {
        query = query.bind_column(jobs, |j| j.tenant_key);
    }
    if let Some(offer) = offer {
        query = offer.bind_to(query);
    }
    if endpoints.is_empty() {
        return query;
    }
    let mut subscriptions = Vec::new();
    for (_, ids) in endpoints {
        subscriptions.extend(
            ids.subscriptions
                .iter()
                .map(|&(parent, own)| (own, ids.source, parent)),
        );
    }
    // The last five
    query
        .bind_column(endpoints, |(_, ids)| ids.source)
        .bind_column(endpoints, |(name, _)| *name)
        .bind_column(&subscriptions, |(own, ..)| *own)
        .bind_column(&subscriptions, |(_, source, _)| *source)
        .bind_column(&subscriptions, |(.., parent)| *parent)
}

/// The place of each job. Empty if no job in a lane has one, because `unnest` pads a short array with nulls.
fn places(
    NewRows {
        deliveries, jobs, ..
    }: &NewRows<'_>,
) -> Vec<Option<Place>> {
    if jobs.iter().all(|job| job.lane.is_none())
        || deliveries.iter().all(|delivery| delivery.place.is_none())
    {
        return Vec::new();
    }
    let places: HashMap<Uuid, Place> = deliveries
        .iter()
        .filter_map(|d| Some((d.id, d.place?)))
        .collect();
    jobs.iter()
        .map(|job| places.get(&job.delivery).copied())
        .collect()
}

/// Formats numbers as the text of a Postgres array.
fn array(numbers: &[i32]) -> String {
    format!(
        "{{{}}}",
        numbers
            .iter()
            .map(i32::to_string)
            .collect::<Vec<_>>()
            .join(",")
    )
}
