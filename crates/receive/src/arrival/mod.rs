//! Defines `Arrival`, a verified request that is not stored yet.
//!
//! Every webhook passes through these modules:
//!
//! - `event` computes each event's receipt key and the values that are stored for it.
//! - `filters` and `routing` decide which handlers get each event.
//! - `custom_keys` and `ordering` find the ordering key and version for each of those handlers.
//! - `rows` builds the rows to insert.
//!
//! Each of the other modules handles one special kind of arrival.

mod at_endpoint;
mod command;
mod content_in_url;
mod custom_keys;
mod encryption;
mod event;
mod filters;
mod late;
mod legacy_receipts;
mod ordering;
mod published;
mod repaired;
mod retries;
mod returned;
mod routing;
mod rows;
mod spooled;
mod test_event;
mod unrecorded;
mod without_id;

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use chrono::{DateTime, Utc};
use hookgate_providers::{Event, Headers, Object, Provider, Verified};
use uuid::Uuid;

use content_in_url::ContentInUrl;
use custom_keys::{CustomKeys, EventTenants};
pub use event::describe_event;
use event::{ArrivedEvent, describe_batch};
use hookgate_base::sealing::{DataKeys, SealedRequest, TooLarge};
use hookgate_base::{headers, redact};
use hookgate_store::envelope::Envelope;
use hookgate_store::hashes::MAX_READABLE_BYTES;
use hookgate_store::registry::RoutingTable;
use hookgate_store::sql::config::sources::EndpointRowIds;
use hookgate_store::sql::ordering::place::Place;
use hookgate_store::sql::requests::deliveries::Sender;
use hookgate_store::sql::requests::request_events::RequestEvents;
use hookgate_store::sql::storable;
pub(crate) use late::flag_uncertain_order;
pub(crate) use repaired::find_missed;
pub(crate) use without_id::key_without_id;

/// The estimated size of the rows for one event, apart from the request itself.
const EVENT_ROW_BYTES: usize = 256;

/// A verified request with its delivery id. An arrival owns its data, so the recorder can store it even if the sender
/// disconnects.
#[derive(Clone)]
pub struct Arrival {
    pub id: Uuid,
    pub received_at: DateTime<Utc>,
    pub source: Arc<str>,
    provider: Provider,
    /// The number of the secret that verified the request. See [`Verification::secret`].
    secret: i16,

    pub method: String,
    pub target: String,
    /// The headers, as [`headers::encode`] writes them.
    pub headers: Vec<u8>,
    pub body: Bytes,
    content_type: Option<String>,
    /// Facts about who sent the request, such as the caller of a command. Most webhooks have none.
    sender: Option<Sender>,

    events: Vec<ArrivedEvent>,
    /// The stored list of the events, if the request is a batch.
    batch: Option<RequestEvents>,
    /// The object that handlers get, if verification has already found it. Otherwise a worker reads it from the body.
    object_for_handlers: OnceLock<Option<Object>>,
    /// The ordering keys and versions for handlers that override where these are found.
    custom_keys: Vec<CustomKeys>,
    /// The registry generation for which the handlers' filter conditions were last evaluated.
    filtered_at_generation: Option<i64>,

    /// The ids for the rows, if the source is a customer endpoint. They are set when the arrival is written.
    endpoint: Option<Arc<EndpointRowIds>>,
    /// The tenant that the endpoint had when the request was verified.
    pub(crate) tenant: Option<Box<str>>,
    /// The tenants that the events name, if the source has or had `tenant_from`.
    event_tenants: Option<EventTenants>,

    /// Set if the request may be recorded after newer ones. It then goes before them in its lanes.
    pub(crate) place: Option<Place>,
    /// Whether later requests may have been recorded first, because this one comes from the quarantine or the intake log.
    pub(crate) is_late: bool,
    /// When the event happened, if repair has found it missing.
    happened_at: Option<DateTime<Utc>>,
    /// For a command that is a form, the fingerprint of its fields. Unlike the event's, it is the same in every retry.
    form_fingerprint: Option<[u8; 16]>,
    /// The encrypted request, which is stored instead of the plaintext. The plaintext stays in memory, because a new
    /// handler may be registered before this request is committed. That handler's conditions and ordering key must then
    /// be evaluated on the plaintext.
    sealed: Option<SealedRequest>,
}

/// Leaves out the headers and the body, which may hold secrets.
impl std::fmt::Debug for Arrival {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Arrival")
            .field("id", &self.id)
            .field("source", &self.source)
            .finish_non_exhaustive()
    }
}

/// The request as received. It has no `Debug`, since it may hold secrets.
pub struct RawRequest {
    pub method: String,
    pub target: String,
    pub headers: Vec<u8>,
    pub content_type: Option<String>,
    pub body: Bytes,
}

impl RawRequest {
    /// `target` is the request target to store, without the source's URL key.
    pub fn new(method: &str, target: &str, headers: &Headers, body: Bytes) -> Self {
        let content_type = headers.single("content-type").ok().flatten();
        Self {
            method: method.to_owned(),
            target: target.to_owned(),
            content_type: content_type.map(|value| value.escape_ascii().to_string()),
            headers: headers::encode(headers),
            body,
        }
    }
}

/// The result of successfully verifying a request.
#[derive(Debug, Clone, Copy)]
pub struct Verification<'v> {
    pub provider: &'v Provider,
    pub verified: &'v Verified,
    /// Identifies the secret that verified the request. Configured secrets use their index in the configuration.
    /// Secrets obtained by pairing are numbered from 100.
    pub secret: i16,
}

impl Arrival {
    /// Creates an arrival. Requires a `Verified`, which only the signature check returns, so an unverified request
    /// can't become an arrival. `stamp` is the delivery id and the time, from `DatabaseClock::stamp`.
    pub fn new(
        stamp: (Uuid, DateTime<Utc>),
        source: Arc<str>,
        raw: RawRequest,
        verification: Verification<'_>,
    ) -> Self {
        let Verification {
            provider,
            verified,
            secret,
        } = verification;
        Self::from_request(stamp, source, raw, provider, verified.events(), secret)
    }

    /// Converts a request and its events to their stored form.
    fn from_request(
        stamp: (Uuid, DateTime<Utc>),
        source: Arc<str>,
        raw: RawRequest,
        provider: &Provider,
        events: &[Event],
        secret: i16,
    ) -> Self {
        let (id, _) = stamp;
        let mut sender = Envelope::sender(&raw.target, provider);
        if hookgate_base::headers::contains(&raw.headers, hookgate_base::headers::SAMPLE) {
            sender.get_or_insert_default().sample = true;
        }

        let object_for_handlers = ordering::object_for_handlers(provider, events, &raw.body);
        let content_in_url = ContentInUrl::find(&raw, provider);
        let events = events
            .iter()
            .map(|event| match &content_in_url {
                None => ArrivedEvent::new(id, event, provider.id_names),
                Some(content) => {
                    ArrivedEvent::new(id, &content.add_to_fingerprint(event), provider.id_names)
                }
            })
            .collect();

        let target = storable(&raw.target, usize::MAX);
        let content_type = raw
            .content_type
            .map(|text| storable(&text, MAX_READABLE_BYTES));
        let raw = RawRequest {
            target,
            content_type,
            ..raw
        };
        Self {
            secret,
            sender,
            object_for_handlers,
            ..Self::from_events(stamp, source, raw, *provider, events)
        }
    }

    /// Builds an arrival of any kind, and redacts the secrets in its request. `raw` must otherwise be in its stored form.
    /// The fingerprints of `events` are those of the request as it was sent, before the redaction.
    fn from_events(
        (id, received_at): (Uuid, DateTime<Utc>),
        source: Arc<str>,
        mut raw: RawRequest,
        provider: Provider,
        events: Vec<ArrivedEvent>,
    ) -> Self {
        redact::request(&provider, &mut raw.target, &mut raw.headers, &mut raw.body);

        Self {
            id,
            received_at,
            source,
            endpoint: None,
            tenant: None,
            method: raw.method,
            target: raw.target,
            headers: raw.headers,
            body: raw.body,
            secret: 0,
            sender: None,
            place: None,
            is_late: false,
            happened_at: None,
            content_type: raw.content_type,
            batch: describe_batch(&events),
            events,
            provider,
            object_for_handlers: OnceLock::new(),
            custom_keys: Vec::new(),
            event_tenants: None,
            filtered_at_generation: None,
            form_fingerprint: None,
            sealed: None,
        }
    }

    /// Extracts the ordering keys that handlers configure, evaluates the handlers' conditions, and encrypts the request if
    /// payloads are sealed. Runs before the arrival is queued, so that a large body does not delay a whole batch.
    pub fn prepare(&mut self, table: &RoutingTable, keys: &DataKeys) -> Result<(), TooLarge> {
        self.find_custom_keys(table);
        self.apply_conditions(table);
        self.sealed = self.seal(keys)?;
        Ok(())
    }

    /// Estimates this request's size in bytes, including its rows. The estimate is used to limit the size of a write
    /// batch.
    pub fn size(&self) -> usize {
        let sealed = self
            .sealed
            .as_ref()
            .map_or(0, |sealed| sealed.head.len() + sealed.body.len());
        self.body.len()
            + self.target.len()
            + self.headers.len()
            + sealed
            + EVENT_ROW_BYTES * self.events.len().max(1)
    }

    /// The number of events in the request.
    pub fn events(&self) -> usize {
        self.events.len()
    }

    /// The receipt key and the fingerprint of each event.
    pub(crate) fn keys_and_fingerprints(&self) -> impl Iterator<Item = ([u8; 16], [u8; 16])> {
        self.events
            .iter()
            .map(|event| (event.key, event.fingerprint))
    }

    /// The receipt keys of the events whose id comes from the source's option `delivery_id`, and so may name an object.
    pub(crate) fn own_ids(&self) -> impl Iterator<Item = [u8; 16]> {
        self.events
            .iter()
            .filter(|event| event.has_own_id)
            .map(|event| event.key)
    }
}
