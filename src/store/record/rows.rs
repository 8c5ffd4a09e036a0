//! The rows that recording inserts.

use chrono::{DateTime, Utc};
use uuid::Uuid;

use crate::store::LaneKey;
use crate::store::batch_events::BatchEvents;
use crate::store::deliveries::Sender;
use crate::store::repeats::Guard;

/// The rows of the requests that are recorded together. `Debug` is not implemented, because they contain payloads.
#[derive(Default)]
pub(crate) struct Batch<'a> {
    pub(crate) deliveries: Vec<NewDelivery<'a>>,
    pub(crate) receipts: Vec<NewReceipt>,
    pub(crate) jobs: Vec<NewJob>,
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
    pub(crate) batch: Option<&'a BatchEvents>,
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
    /// The dedup key that older releases used for this event. See `receipts::carry_over`.
    pub(crate) former_key: Option<[u8; 16]>,
    pub(crate) delivery: Uuid,
    pub(crate) event: i32,
    pub(crate) fingerprint: [u8; 16],
    /// Whether a body that came before may be a new event. See `receive/duplicates/recurring.rs`.
    pub(crate) may_recur: bool,
    /// Set once the body is found to have returned. See [`crate::store::receipts::Body`].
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
