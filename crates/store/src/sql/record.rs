//! Records incoming requests. One statement, `record.sql`, writes the receipts, deliveries, jobs and lanes of a batch.
//! This file binds its parameters and decodes its result. `record/rows.rs` defines the rows that it inserts.
//!
//! For providers whose dedup keys have changed, a second statement runs first: `receipts::carry_over`. It commits on
//! its own, unless the caller has opened a transaction. Behind a connection pooler, the caller always opens one.

mod rows;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use chrono::{DateTime, Utc};
use sqlx::postgres::{PgBindIterExt, PgRow};
use sqlx::types::Json;
use sqlx::{PgConnection, Row};
use uuid::Uuid;

use super::file::sql_file;
use super::ordering::place::Place;
use super::requests::receipts;
use super::requests::repeats::{Guard, Repeat};
use super::{Statement, Token};
use crate::event_record::stage_name;
pub use rows::{NewDelivery, NewJob, NewReceipt, NewRows};

/// The jobs of a batch that this process's worker offers to start at once. The statement claims those that may start.
#[derive(Debug)]
pub struct Offer {
    pub token: Token,
    /// For each job of the batch, whether it is offered. Only jobs of requests with one event can be.
    pub jobs: Vec<bool>,
    /// The subscriptions of the offered jobs, each with the name of its handler's circuit breaker.
    pub subscriptions: BTreeMap<i32, Option<Arc<str>>>,
}

/// The claimed jobs, by delivery and subscription. Each has its `seq`, if it is in a lane.
pub type ClaimedJobs = HashMap<(Uuid, i32), Option<i64>>;

/// The result of writing a batch of deliveries to the database.
#[derive(Debug)]
pub struct RecordedRows {
    /// The registry's current generation, or [`STALE_ENDPOINT_IDS`]. If the batch was planned for a different generation, nothing
    /// was written.
    pub generation: i64,
    /// The events that are new, as (delivery, event). The rest were recorded before.
    pub new: Vec<(Uuid, i32)>,
    /// The ids of the deliveries that were inserted. A delivery is inserted if it has a new event, or no events at all.
    pub stored: Vec<Uuid>,
    /// The events whose signed content came before under another id, or whose type contradicts their body.
    pub repeats: Vec<Repeat>,
    /// The offered jobs that the statement has claimed.
    pub claimed: ClaimedJobs,
    /// Whether any of the new jobs still needs a worker.
    pub has_queued: bool,
    /// The database's current time, which the gateway uses for the timestamps in new delivery ids.
    pub at: DateTime<Utc>,
}

/// Returned instead of the generation if the ids of an endpoint in the batch are outdated.
pub const STALE_ENDPOINT_IDS: i64 = -2;

/// Approximate size in bytes of the SQL parameters for one delivery and its job, excluding headers and body.
const ROW_OVERHEAD_BYTES: usize = 640;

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

    let sections = Sections::needed_for(batch, offer);
    if batch.deliveries.is_empty() {
        // An empty batch only prepares the statement on a new connection. Also prepare the variant with lanes.
        let with_lanes = Sections {
            has_lanes: true,
            ..sections
        };
        record_statement(generation, batch, offer, with_lanes)
            .run(&mut *conn)
            .await?;
    }

    let row = record_statement(generation, batch, offer, sections)
        .row(conn)
        .await?;
    decode_result(&row, sections)
}

/// The optional sections of `record.sql`, whose header explains them.
#[derive(Debug, Clone, Copy)]
struct Sections {
    checks_repeats: bool,
    has_endpoints: bool,
    has_whole_batches: bool,
    has_lanes: bool,
    has_delays: bool,
    has_tenants: bool,
    has_offer: bool,
    has_latest: bool,
    has_parts: bool,
}

impl Sections {
    fn needed_for(batch: &NewRows<'_>, offer: Option<&Offer>) -> Self {
        Self {
            checks_repeats: batch
                .receipts
                .iter()
                .any(|receipt| receipt.guard != Guard::Off || receipt.mistyped),
            has_endpoints: !batch.endpoints.is_empty(),
            has_whole_batches: batch.jobs.iter().any(|job| job.elements.is_some()),
            has_lanes: batch.jobs.iter().any(|job| job.lane.is_some()),
            has_delays: batch.jobs.iter().any(|job| job.is_delayed),
            has_tenants: batch.jobs.iter().any(|job| job.tenant_key.is_some()),
            has_offer: offer.is_some(),
            has_latest: offer.is_some() && batch.jobs.iter().any(|job| job.is_latest),
            has_parts: offer.is_some() && batch.jobs.iter().any(NewJob::is_part),
        }
    }
}

/// Binds each column of the batch as an array.
fn record_statement(
    generation: i64,
    batch: &NewRows<'_>,
    offer: Option<&Offer>,
    sections: Sections,
) -> Statement {
    let NewRows {
        deliveries,
        receipts,
        jobs,
        endpoints,
    } = batch;
    let places = job_places(batch);
    let subscriptions = endpoint_subscriptions(batch);
    let size: usize = deliveries
        .iter()
        .map(|d| d.headers.len() + d.body.len() + ROW_OVERHEAD_BYTES)
        .sum();

    sql_file!(
        "record.sql",
        sections = [
            checks_repeats = sections.checks_repeats,
            has_endpoints = sections.has_endpoints,
            has_whole_batches = sections.has_whole_batches,
            has_lanes = sections.has_lanes,
            has_delays = sections.has_delays,
            has_tenants = sections.has_tenants,
            has_offer = sections.has_offer,
            has_latest = sections.has_latest,
            has_parts = sections.has_parts,
        ],
        parameters = [
            generation = generation,
            receipt_source = receipts.iter().map(|r| r.source).bind_iter(),
            receipt_key = receipts.iter().map(|r| r.key).bind_iter(),
            receipt_delivery = receipts.iter().map(|r| r.delivery).bind_iter(),
            receipt_event = receipts.iter().map(|r| r.event).bind_iter(),
            receipt_fingerprint = receipts.iter().map(|r| r.fingerprint).bind_iter(),
            receipt_by_id = receipts.iter().map(|r| r.by_id.then_some(true)).bind_iter(),
            receipt_checks_repeat = receipts.iter().map(|r| r.guard != Guard::Off).bind_iter(),
            receipt_parks_repeat = receipts.iter().map(|r| r.guard == Guard::Park).bind_iter(),
            receipt_mistyped = receipts.iter().map(|r| r.mistyped).bind_iter(),
            delivery_retention = deliveries.iter().map(|d| d.retention).bind_iter(),
            delivery_id = deliveries.iter().map(|d| d.id).bind_iter(),
            delivery_source = deliveries.iter().map(|d| d.source).bind_iter(),
            delivery_received_at = deliveries.iter().map(|d| d.received_at).bind_iter(),
            delivery_method = deliveries.iter().map(|d| d.method).bind_iter(),
            delivery_target = deliveries.iter().map(|d| d.target).bind_iter(),
            delivery_headers = deliveries.iter().map(|d| d.headers).bind_iter(),
            delivery_body = deliveries.iter().map(|d| d.body).bind_iter(),
            delivery_content_type = deliveries.iter().map(|d| d.content_type).bind_iter(),
            delivery_secret = deliveries.iter().map(|d| d.secret).bind_iter(),
            delivery_provider_id = deliveries.iter().map(|d| d.provider_id).bind_iter(),
            delivery_event_type = deliveries.iter().map(|d| d.event_type).bind_iter(),
            delivery_ordering_key = deliveries.iter().map(|d| d.ordering_key).bind_iter(),
            delivery_version = deliveries.iter().map(|d| d.version).bind_iter(),
            delivery_events = deliveries.iter().map(|d| d.events).bind_iter(),
            delivery_batch = deliveries.iter().map(|d| d.batch).bind_iter(),
            delivery_no_dedup = deliveries.iter().map(|d| d.no_dedup).bind_iter(),
            delivery_filtered = deliveries
                .iter()
                .map(|d| d.filtered.as_deref().map(array_literal))
                .bind_iter(),
            delivery_data_key = deliveries.iter().map(|d| d.data_key).bind_iter(),
            delivery_sender = deliveries.iter().map(|d| d.sender.map(Json)).bind_iter(),
            delivery_origins = deliveries.iter().map(|d| d.origins.as_slice()).bind_iter(),
            delivery_handler_keys = deliveries
                .iter()
                .map(|d| d.handler_keys.as_ref())
                .bind_iter(),
            job_delivery = jobs.iter().map(|j| j.delivery).bind_iter(),
            job_event = jobs.iter().map(|j| j.event).bind_iter(),
            job_subscription = jobs.iter().map(|j| j.subscription).bind_iter(),
            job_retention = jobs.iter().map(|j| j.retention.as_str()).bind_iter(),
            job_lane = jobs
                .iter()
                .map(|j| j.lane.as_ref().map(|(key, _)| *key))
                .bind_iter(),
            job_lane_label = jobs
                .iter()
                .map(|j| j.lane.as_ref().map(|(_, label)| label.as_str()))
                .bind_iter(),
            job_version = jobs.iter().map(|j| j.version).bind_iter(),
            job_takes_whole_batch = jobs.iter().map(|j| j.elements.is_some()).bind_iter(),
            job_wait_ms = jobs.iter().map(|j| j.wait_ms).bind_iter(),
            job_is_latest = jobs.iter().map(|j| j.is_latest).bind_iter(),
            job_object = jobs.iter().map(|j| j.object).bind_iter(),
            job_stage = jobs.iter().map(|j| j.stage.map(stage_name)).bind_iter(),
            job_received_at = places.iter().map(|p| p.map(|p| p.received_at)).bind_iter(),
            job_answered_at = places.iter().map(|p| p.map(|p| p.answered_at)).bind_iter(),
            job_is_unsure = places
                .iter()
                .zip(jobs)
                .map(|(p, j)| p.map(|p| p.is_unsure && !j.by_object))
                .bind_iter(),
            worker = offer.map(|o| o.token.worker),
            claim = offer.map(|o| o.token.n),
            job_is_offered = offer.map(|o| o.jobs.as_slice()),
            offer_subscriptions = offer.map(|o| o.subscriptions.keys().copied().bind_iter()),
            offer_breakers =
                offer.map(|o| o.subscriptions.values().map(Option::as_deref).bind_iter()),
            job_tenant_key = jobs.iter().map(|j| j.tenant_key).bind_iter(),
            endpoint_ids = endpoints.iter().map(|(_, ids)| ids.source).bind_iter(),
            endpoint_names = endpoints.iter().map(|(name, _)| *name).bind_iter(),
            subscription_ids = subscriptions.iter().map(|s| s.id).bind_iter(),
            subscription_sources = subscriptions.iter().map(|s| s.source).bind_iter(),
            subscription_parents = subscriptions.iter().map(|s| s.parent).bind_iter(),
        ],
        capacity = size,
    )
}

fn decode_result(row: &PgRow, sections: Sections) -> sqlx::Result<RecordedRows> {
    let mut claimed = ClaimedJobs::new();
    if sections.has_offer {
        let jobs: Vec<(Uuid, i32, Option<i64>)> = row.try_get("claimed")?;
        for (delivery, subscription, seq) in jobs {
            claimed.insert((delivery, subscription), seq);
        }
    }

    let repeats = if sections.checks_repeats {
        Repeat::all(row)?
    } else {
        Vec::new()
    };

    let deliveries: Vec<Uuid> = row.try_get("new_deliveries")?;
    let events: Vec<i32> = row.try_get("new_events")?;
    let job_count: i64 = row.try_get("job_count")?;
    Ok(RecordedRows {
        generation: row.try_get("generation")?,
        new: deliveries.into_iter().zip(events).collect(),
        stored: row.try_get("stored")?,
        repeats,
        has_queued: job_count > claimed.len() as i64,
        claimed,
        at: row.try_get("at")?,
    })
}

/// An endpoint's subscription, as the batch expects to find it in the database.
struct EndpointSubscription {
    id: i32,
    source: i32,
    parent: i32,
}

fn endpoint_subscriptions(batch: &NewRows<'_>) -> Vec<EndpointSubscription> {
    let mut subscriptions = Vec::new();
    for (_, ids) in &batch.endpoints {
        for &(parent, id) in &ids.subscriptions {
            subscriptions.push(EndpointSubscription {
                id,
                source: ids.source,
                parent,
            });
        }
    }
    subscriptions
}

/// Returns the [`Place`] of each job's delivery. If none is needed, the list is empty, which `unnest` pads with nulls.
fn job_places(batch: &NewRows<'_>) -> Vec<Option<Place>> {
    let has_lanes = batch.jobs.iter().any(|job| job.lane.is_some());
    if !has_lanes || batch.deliveries.iter().all(|d| d.place.is_none()) {
        return Vec::new();
    }

    let places: HashMap<Uuid, Place> = batch
        .deliveries
        .iter()
        .filter_map(|d| Some((d.id, d.place?)))
        .collect();
    batch
        .jobs
        .iter()
        .map(|job| places.get(&job.delivery).copied())
        .collect()
}

/// Formats numbers as the text of a Postgres array. `unnest` would flatten an array of real arrays.
fn array_literal(numbers: &[i32]) -> String {
    let numbers: Vec<String> = numbers.iter().map(i32::to_string).collect();
    format!("{{{}}}", numbers.join(","))
}
