//! Computes the hashes that identify receipts and lanes. Hashing gives a fixed size to providers' ids and keys, which
//! may have any length.

use crate::object::ObjectKey;
pub use crate::sql::effects::derived_keys::receipt_key;
pub use crate::sql::effects::derived_keys::{MAX_READABLE_BYTES, first_16, short_hash};
use crate::sql::{LaneKey, storable};

/// The readable name of the lane for events without an ordering key.
pub const NO_KEY: &str = "(no key)";

/// The receipt key for providers whose id identifies an object, not an event. The key includes the body's fingerprint,
/// because each different body under such an id is a separate event.
pub fn object_key(dedup_key: &str, fingerprint: &[u8; 32]) -> [u8; 16] {
    short_hash(&[b"object", dedup_key.as_bytes(), fingerprint])
}

/// Converts an ordering key to its stored, possibly truncated form. The lane is derived from the stored form.
pub fn storable_key(key: &str) -> String {
    storable(key, MAX_READABLE_BYTES)
}

/// Returns the id and readable name of a subscription's lane. `ordering_key` must be in its stored, truncated form,
/// because a replay has only that form and must find the same lane. Keys that are equal after truncation share a lane.
/// Their jobs then wait for each other needlessly, but stay in order.
///
/// Events without a key share one lane of their subscription, so they are still handled in order.
pub fn lane(subscription: i32, ordering_key: Option<&str>) -> (LaneKey, String) {
    let key = match ordering_key {
        Some(key) => short_hash(&[b"lane", &subscription.to_be_bytes(), key.as_bytes()]),
        None => short_hash(&[b"default lane", &subscription.to_be_bytes()]),
    };
    (
        key,
        storable(ordering_key.unwrap_or(NO_KEY), MAX_READABLE_BYTES),
    )
}

/// Returns the id of a subscription's lane for a record that the catalogue defines.
pub fn record_lane(subscription: i32, record: ObjectKey) -> LaneKey {
    short_hash(&[
        b"object lane",
        &subscription.to_be_bytes(),
        &record.to_be_bytes(),
    ])
}
