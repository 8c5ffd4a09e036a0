//! Converts a message that a handler published into an arrival.

use std::sync::Arc;

use chrono::{DateTime, Utc};
use hookgate_providers::{Headers, Provider};
use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::Arrival;
use super::event::ArrivedEvent;
use super::hashes::{first_16, receipt_key, storable_key};
use crate::store::outbox::Message;
use crate::store::repeats::Guard;
use crate::{headers, hops};

impl Arrival {
    /// Builds an arrival from a published message. No verification is needed, because only handlers' transactions write
    /// messages to the outbox table.
    pub(crate) fn published((id, received_at): (Uuid, DateTime<Utc>), source: Arc<str>, message: Message) -> Self {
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
            former_key: None,
            occasion: None,
            fingerprint: first_16(&Sha256::digest(&message.payload).into()),
            has_own_id: false,
            index: 0,
            pointer: None,
            no_dedup: false,
            version: None,
            readable_id: Some(name),
            readable_type: Some(message.topic),
            readable_key: message.ordering_key.as_deref().map(storable_key),
            guard: Guard::Off,
            mistyped: false,
            filtered: Vec::new(),
        };
        Self {
            id,
            received_at,
            source,
            method: "POST".to_owned(),
            target: "/".to_owned(),
            headers: headers::encode(&stored),
            body: message.payload.into(),
            secret: 0,
            sender: None,
            is_released: false,
            is_late: false,
            content_type: Some("application/json".to_owned()),
            events: vec![event],
            batch: None,
            provider: Provider::DEFAULT,
            placed: Vec::new(),
            routed: None,
            form: None,
            sealed: None,
        }
    }
}
