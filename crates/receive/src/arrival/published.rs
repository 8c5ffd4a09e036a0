//! Converts a message that a handler published into an arrival.

use std::sync::Arc;

use chrono::{DateTime, Utc};
use hookgate_base::{headers, hops};
use hookgate_providers::{Headers, Provider};
use hookgate_store::event_record::EventRecord;
use hookgate_store::hashes::{first_16, receipt_key, storable_key};
use hookgate_store::object::EventObject;
use hookgate_store::sql::requests::outbox::Message;
use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::event::ArrivedEvent;
use super::{Arrival, RawRequest};

impl Arrival {
    /// Builds an arrival from a published message. No verification is needed, because only handlers, and roles that may
    /// call `hookgate.publish`, write messages to the outbox table.
    pub(crate) fn published(
        stamp: (Uuid, DateTime<Utc>),
        source: Arc<str>,
        message: Message,
    ) -> Self {
        let name = message.id.to_string();
        let mut stored = Headers::new();
        stored.push("content-type", "application/json");
        stored.push(headers::OPERATION, message.operation.as_str());
        if message.hops > 0 {
            stored.push(hops::HEADER, message.hops.to_string());
        }
        stored.push(hops::MESSAGES, message.depth.to_string());
        let event = ArrivedEvent {
            key: receipt_key(&name),
            fingerprint: first_16(&Sha256::digest(&message.payload).into()),
            readable_id: Some(name),
            readable_type: Some(message.topic),
            readable_key: message.ordering_key.as_deref().map(storable_key),
            object: Some(EventObject::from_ordering_key(
                message.ordering_key.is_some(),
            )),
            record: Some(EventRecord::UNKNOWN),
            ..ArrivedEvent::default()
        };

        let raw = RawRequest::new("POST", "/", &stored, message.payload.into());
        Self::from_events(stamp, source, raw, Provider::DEFAULT, vec![event])
    }
}
