//! Keeps test events separate from real ones. A test event's body may be a copy of a real event's, with the same id and
//! ordering key. So it gets its own receipts and lane: no real event is its duplicate, is superseded by it, or waits
//! behind it.

use std::sync::Arc;

use chrono::{DateTime, Utc};
use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::{Arrival, RawRequest, Verification};

impl Arrival {
    pub(crate) fn test(
        stamp @ (id, _): (Uuid, DateTime<Utc>),
        source: Arc<str>,
        raw: RawRequest,
        Verification {
            provider,
            verified,
            secret,
        }: Verification<'_>,
    ) -> Self {
        let mut events = verified.events().to_vec();
        for event in &mut events {
            let own = format!("test:{id}:{}", event.index);
            event.fingerprint = Sha256::digest(&own).into();
            (event.dedup_key, event.former_key) = (Some(own), None);
            event.ordering_key = Some(format!("test:{id}"));
        }

        let mut arrival = Self::from_request(stamp, source, raw, provider, &events, secret);
        arrival.sender.get_or_insert_default().test = true;
        arrival
    }

    pub(super) fn is_test(&self) -> bool {
        self.sender.as_ref().is_some_and(|sender| sender.test)
    }
}
