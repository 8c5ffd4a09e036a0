//! Derives receipt keys for events that have no id.

use hookgate_store::hashes::short_hash;
use hookgate_store::sql::requests::deliveries::Stored;
use uuid::Uuid;

use super::Arrival;
use super::event::ArrivedEvent;

/// The receipt key of an event without an id. Each request has another delivery id, and so counts as new. But if
/// hookgate retries its own write, the key is the same, so the event is not stored twice.
pub(crate) fn key_without_id(delivery: Uuid, index: i32) -> [u8; 16] {
    short_hash(&[b"none", delivery.as_bytes(), &index.to_be_bytes()])
}

impl ArrivedEvent {
    /// Hashes what tells this event from others if it has no id. The type and the ordering key count, because they may
    /// come from headers, and so does the request's `target`.
    pub(super) fn content_hash(&self, target: &str) -> [u8; 16] {
        short_hash(&[
            b"content",
            &self.fingerprint,
            self.readable_type.as_deref().unwrap_or_default().as_bytes(),
            self.readable_key.as_deref().unwrap_or_default().as_bytes(),
            target.as_bytes(),
        ])
    }
}

impl Arrival {
    /// A hash that is the same for a retry of this request. `None` if all of its events can be deduplicated, or if the
    /// provider never retries, so that an identical request is always another event.
    pub(crate) fn retry_content(&self) -> Option<[u8; 16]> {
        if !self.expects_retry() || !self.events.iter().any(|event| event.no_dedup) {
            return None;
        }
        let contents: Vec<u8> = self
            .events
            .iter()
            .flat_map(|event| event.content_hash(&self.target))
            .collect();
        Some(short_hash(&[self.source.as_bytes(), &contents]))
    }

    /// Compares what [`ArrivedEvent::content_hash`] covers besides the fingerprint.
    pub(crate) fn has_target_and_labels_of(&self, stored: &Stored) -> bool {
        self.target == stored.target
            && self.events.first().is_some_and(|event| {
                event.readable_type == stored.event_type
                    && event.readable_key == stored.ordering_key
            })
    }

    /// Gives the events without an id the receipt keys that they had in `delivery`, of which this request is a retry.
    pub(crate) fn use_keys_of(&mut self, delivery: Uuid) {
        for event in self.events.iter_mut().filter(|event| event.no_dedup) {
            event.key = key_without_id(delivery, event.index);
        }
    }
}
