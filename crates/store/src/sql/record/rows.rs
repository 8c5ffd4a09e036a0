//! Defines the rows that recording inserts: a delivery for each request, a receipt for each event, and a job for each
//! pair of an event and a subscription.

use std::sync::OnceLock;

use chrono::{DateTime, Utc};
use hookgate_providers::{Object, Stage};
use uuid::Uuid;

use crate::object::{ObjectKey, WHOLE_LANE};
use crate::sql::LaneKey;
use crate::sql::claim::Queue;
use crate::sql::config::sources::EndpointRowIds;
use crate::sql::ordering::place::Place;
use crate::sql::queue::jobs::Job;
use crate::sql::requests::deliveries::Sender;
use crate::sql::requests::repeats::Guard;
use crate::sql::requests::request_events::RequestEvents;
use crate::tenant::TenantKey;

/// The rows of the requests that are recorded together. `Debug` is not implemented, because they contain payloads.
#[derive(Default)]
pub struct NewRows<'a> {
    pub deliveries: Vec<NewDelivery<'a>>,
    pub receipts: Vec<NewReceipt>,
    pub jobs: Vec<NewJob>,
    /// The name and ids of each customer endpoint that the rows refer to. The statement checks that these ids are current.
    pub endpoints: Vec<(&'a str, &'a EndpointRowIds)>,
}

/// A delivery to insert. `Debug` is not implemented, because the struct contains the payload.
pub struct NewDelivery<'a> {
    /// The retention class, which selects the partition.
    pub retention: &'a str,
    pub id: Uuid,
    pub source: i32,
    pub received_at: DateTime<Utc>,
    pub method: &'a str,
    pub target: &'a str,
    pub headers: &'a [u8],
    pub body: &'a [u8],
    pub content_type: Option<&'a str>,
    /// The number of the secret that verified the request.
    pub secret: i16,
    /// The provider's id of the first event. The type, ordering key and version are also those of the first event.
    pub provider_id: Option<&'a str>,
    pub event_type: Option<&'a str>,
    pub ordering_key: Option<&'a str>,
    pub version: Option<i64>,
    /// The number of events.
    pub events: i32,
    /// The list of events, if the request is a batch.
    pub batch: Option<&'a RequestEvents>,
    /// Whether duplicates can't be detected, because the first event has no id.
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
    /// For a job that is claimed eagerly, which then need not parse the body again. It is not stored.
    pub object: &'a OnceLock<Option<Object>>,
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
    /// Whether repair has found the event missing. See [`crate::sql::requests::receipts::Receipt::by_id`].
    pub by_id: bool,
    /// Set once such a body is found to be a new event. See [`crate::sql::requests::receipts::ReceiptBody`].
    pub turn: Option<[u8; 16]>,
    /// What to do if the same signed content was already received under another id.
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
    pub tenant_key: Option<TenantKey>,
    pub retention: String,
    /// The key and display label of the job's lane, if it has one.
    pub lane: Option<(LaneKey, String)>,
    /// `None` if the job has no lane, or if its object is left for a worker to read.
    pub object: Option<ObjectKey>,
    pub version: Option<i64>,
    /// The job's events, if the handler processes whole batches. For such a handler, recording creates one job per
    /// delivery and subscription, containing only the new events.
    pub elements: Option<Vec<i32>>,
    /// How long an idle lane waits before starting this job, so that events that arrive out of order can be sorted.
    pub wait_ms: i32,
    /// Whether the job itself is due only after its subscription's `delay_ms`.
    pub is_delayed: bool,
    /// Set with `order = "latest"`: adding this job lets its lane run immediately, even if the lane is waiting to retry
    /// an earlier job.
    pub is_latest: bool,
    /// Set with `order = "object"`. Such a lane is not purged while it is idle, so it always shows whether a newer job has run.
    pub by_object: bool,
    /// Set if the event creates or deletes the record that the lane belongs to.
    pub stage: Option<Stage>,
}

impl NewJob {
    /// Whether the event describes a part of its lane's record, which has a watermark of its own.
    pub fn is_part(&self) -> bool {
        self.by_object && self.object.is_some_and(|object| object != WHOLE_LANE)
    }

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
    pub fn queue(&self) -> Queue {
        Queue {
            subscription: self.subscription,
            tenant_key: self.tenant_key,
            class: Queue::LIVE,
            in_lanes: self.lane.is_some(),
        }
    }
}
