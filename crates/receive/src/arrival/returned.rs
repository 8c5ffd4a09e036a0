//! Rebuilds a request that was wrongly treated as a duplicate, and so was not stored. For example, a ticket goes open,
//! pending, open. If `pending` is recorded late, the second `open` has looked like a resend of the first. It has the
//! same body, so it is rebuilt from that delivery. `record/duplicates/late.rs` detects this case.

use chrono::TimeDelta;
use hookgate_store::hashes::short_hash;
use hookgate_store::sql::ordering::place::Place;
use hookgate_store::sql::requests::deliveries::Stored;
use hookgate_store::sql::requests::request_events::RequestEvent;
use uuid::{Builder, Uuid};

use super::event::ArrivedEvent;
use super::{Arrival, RawRequest};
use crate::sql::copies::FalseDuplicate;

impl Arrival {
    /// Returns the request `duplicate`, which came with the receipt key `key` after this late one, and repeated `stored`.
    /// Of a batch, only the repeated event may be recorded.
    pub(crate) fn returned(
        &self,
        key: [u8; 16],
        duplicate: &FalseDuplicate,
        stored: Stored,
    ) -> Self {
        // Two gateways that find the same copy at once derive the same id.
        let hash = short_hash(&[
            b"returned",
            stored.id.as_bytes(),
            &key,
            &duplicate.received_at.timestamp_micros().to_be_bytes(),
        ]);
        let millis = duplicate.received_at.timestamp_millis().unsigned_abs();
        let id = Builder::from_unix_timestamp_millis(millis, &std::array::from_fn(|n| hash[n]))
            .into_uuid();

        // Bodies are ordered by id, and both requests may have come in one millisecond.
        let id = id.max(Uuid::from_u128(self.id.as_u128() + 1));
        let only = RequestEvent {
            id: stored.provider_id,
            event_type: stored.event_type,
            key: stored.ordering_key,
            version: stored.version,
            ..RequestEvent::default()
        };

        let described = stored.batch.map_or_else(|| vec![only], |batch| batch.0);
        let events = (0..).zip(described).map(|(index, event)| ArrivedEvent {
            key,
            fingerprint: duplicate.fingerprint,
            index,
            pointer: event.pointer,
            version: event.version,
            readable_id: event.id,
            readable_type: event.event_type,
            readable_key: event.key,
            ..ArrivedEvent::default()
        });
        let Stored {
            method,
            target,
            headers,
            content_type,
            body,
            sender,
            ..
        } = stored;
        let raw = RawRequest {
            method,
            target,
            headers,
            content_type,
            body: body.into(),
        };

        let arrival = Self::from_events(
            (id, duplicate.received_at),
            self.source.clone(),
            raw,
            self.provider,
            events.collect(),
        );

        // It stays behind this request, even if it came before this request was answered.
        let place = self.place.map(|place| {
            let behind = place.answered_at + TimeDelta::microseconds(self.events.len() as i64);
            Place {
                received_at: duplicate.received_at,
                answered_at: behind.max(duplicate.received_at),
                ..place
            }
        });
        let endpoint = self.endpoint.clone();
        Self {
            endpoint,
            secret: duplicate.secret,
            sender: sender.map(|sender| sender.0),
            place,
            ..arrival
        }
    }
}
