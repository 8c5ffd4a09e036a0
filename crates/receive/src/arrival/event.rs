//! Computes the values that the recording transaction writes for each event of a request.

use hookgate_providers::{Event, IdNames, Provider};
use hookgate_store::event_record::EventRecord;
use hookgate_store::hashes::{MAX_READABLE_BYTES, first_16, object_key, receipt_key};
use hookgate_store::object::EventObject;
use hookgate_store::sql::requests::repeats::Guard;
use hookgate_store::sql::requests::request_events::{RequestEvent, RequestEvents};
use hookgate_store::sql::storable;
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use uuid::Uuid;

use super::Arrival;
use super::legacy_receipts::LegacyIdentity;
use super::without_id::key_without_id;
use crate::sources::source::SourceConfig;

/// An event in the form in which it is stored. The intake log serializes it, so the serialized names must not change.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct ArrivedEvent {
    /// The primary key of the event's receipt, together with the source. Duplicates have the same key.
    pub(super) key: [u8; 16],
    /// The receipt key in the format used before migration 0012, which leaves out the body's fingerprint. Set only if
    /// the provider's ids identify an object rather than an event, because only then does `key` include the
    /// fingerprint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) former_key: Option<[u8; 16]>,
    /// Set instead of `former_key` if a header is part of the event's id.
    #[serde(rename = "occasion", default, skip_serializing_if = "Option::is_none")]
    pub(super) legacy_identity: Option<LegacyIdentity>,
    /// A hash of the content. An event with a known key and another fingerprint is a conflict.
    pub(super) fingerprint: [u8; 16],
    /// Whether the id comes from the source's option `delivery_id`, and so may name an object.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_own_id: bool,
    /// The event's position in its batch, or 0.
    pub(super) index: i32,
    /// The JSON pointer of the event in its batch. `None` if the request is one event.
    pub(super) pointer: Option<String>,
    /// Whether duplicates can't be detected, because the event has no id.
    pub(super) no_dedup: bool,
    pub(super) version: Option<i64>,
    /// `None` if an earlier release wrote the event to the intake log, if it was rebuilt from a stored delivery, or if it
    /// has several objects. A worker then reads the stored request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) object: Option<EventObject>,
    /// `None` if an earlier release wrote the event to the intake log, or if it was rebuilt from a stored delivery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) record: Option<EventRecord>,
    /// The provider's id of the event. Like the type and the ordering key below, it is truncated and sanitized.
    pub(super) readable_id: Option<String>,
    pub(super) readable_type: Option<String>,
    pub(super) readable_key: Option<String>,
    /// How to treat this event if its signed content was already received under another id.
    #[serde(default)]
    pub(super) guard: Guard,
    /// Whether the unsigned event type contradicts the signed body.
    #[serde(default)]
    pub(super) mistyped: bool,
    /// Subscriptions that take this event type but whose condition filters the event out.
    #[serde(skip)]
    pub(super) filtered: Vec<i32>,
}

impl ArrivedEvent {
    pub(super) fn new(delivery: Uuid, event: &Event, id_names: IdNames) -> Self {
        let readable = |text: &Option<String>| {
            text.as_deref()
                .map(|text| storable(text, MAX_READABLE_BYTES))
        };
        let index = i32::try_from(event.index).unwrap_or(i32::MAX);
        // A built-in provider links to the documentation of its ids. A configured `delivery_id` has no such link.
        let is_id_configured = id_names == IdNames::Event("");

        Self {
            key: match (&event.dedup_key, id_names) {
                (Some(key), IdNames::Event(_)) => receipt_key(key),
                (Some(key), IdNames::Object) => object_key(key, &event.fingerprint),
                (None, _) => key_without_id(delivery, index),
            },
            former_key: match (&event.dedup_key, id_names) {
                (Some(key), IdNames::Object) if event.former_key.is_none() => {
                    Some(receipt_key(key))
                }
                _ => None,
            },
            legacy_identity: LegacyIdentity::from_event(event),
            fingerprint: first_16(&event.fingerprint),
            has_own_id: is_id_configured && event.dedup_key.is_some(),
            index,
            pointer: event.pointer.clone(),
            no_dedup: event.dedup_key.is_none(),
            version: event.version,
            object: (!event.is_compound).then(|| EventObject::new(event.object.as_deref())),
            record: Some(EventRecord::new(event)),
            readable_id: readable(&event.delivery_id),
            readable_type: readable(&event.event_type),
            readable_key: readable(&event.ordering_key),
            guard: Guard::Off,
            mistyped: event.type_contradicted,
            filtered: Vec::new(),
        }
    }

    fn describe(&self) -> RequestEvent {
        RequestEvent {
            id: self.readable_id.clone(),
            event_type: self.readable_type.clone(),
            key: self.readable_key.clone(),
            version: self.version,
            pointer: self.pointer.clone(),
            filtered: self.filtered.clone(),
        }
    }
}

/// Returns an event's id, type, key and version as they are stored.
pub fn describe_event(event: &Event, provider: &Provider) -> RequestEvent {
    ArrivedEvent::new(Uuid::nil(), event, provider.id_names).describe()
}

/// Describes each event of a batch. Returns `None` if the request is not a batch. An array with one element
/// still counts as a batch, because the handler gets the element and not the array.
pub(super) fn describe_batch(events: &[ArrivedEvent]) -> Option<RequestEvents> {
    let is_batch = events.iter().any(|event| event.pointer.is_some());
    is_batch.then(|| Json(events.iter().map(ArrivedEvent::describe).collect()))
}

impl Arrival {
    /// Applies the source's replay guard, and deduplicates events without an id by their content if the source asks for
    /// that. Test events with a provider's fixed id still run every time.
    pub(crate) fn with_dedup_rules(mut self, source: &SourceConfig) -> Self {
        for event in &mut self.events {
            if !event.no_dedup {
                event.guard = source.replay_guard;
            }
            if source.deduplicates_by_content && event.readable_id.is_none() {
                event.key = event.content_hash(&self.target);
                event.no_dedup = false;
            }
        }
        self
    }
}
