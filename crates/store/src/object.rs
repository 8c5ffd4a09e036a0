//! Decides with which other jobs of its lane a job is compared, and by which version. This module does no I/O.
//!
//! Only a hash of an object is stored, as for a lane. Handlers get the object from the stored request, so encryption,
//! erasure and the archive have nothing more to cover.

use hookgate_providers::{Object, Placed};
use serde::{Deserialize, Serialize};

use crate::hashes::short_hash;

/// Identifies an object within a lane: a negative hash, [`WHOLE_LANE`] or [`UNKNOWN`]. SQL relies on these values.
pub type ObjectKey = i64;
/// The user chose the ordering key, so all events of the lane describe one object.
pub const WHOLE_LANE: ObjectKey = 0;
/// The job is compared with no other, and always runs.
pub const UNKNOWN: ObjectKey = 1;

/// What a source's settings say about an event's object. The intake log stores this.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventObject {
    pub key: ObjectKey,
    pub version: Option<i64>,
    pub owns_ordering_key: bool,
}

impl EventObject {
    pub fn of(object: Option<&Object>) -> Self {
        let Some(object) = object.filter(|object| !object.kind.is_empty()) else {
            return Self::of_ordering_key(object.is_some());
        };

        let hash = short_hash(&[b"object key", object.key().as_bytes()]);
        Self {
            key: i64::from_be_bytes(std::array::from_fn(|n| hash[n])) | i64::MIN,
            version: object.version,
            owns_ordering_key: object.owns_ordering_key,
        }
    }

    /// For an event whose ordering key the user chose. Without a key, its object is unknown.
    pub fn of_ordering_key(has_key: bool) -> Self {
        Self { key: if has_key { WHOLE_LANE } else { UNKNOWN }, version: None, owns_ordering_key: has_key }
    }

    /// The object and version of a handler's job. `own` is what the handler's own options found, and `event_version`
    /// is the version that goes with the ordering key.
    pub fn for_job(self, own: &Placed, event_version: Option<i64>, is_latest: bool) -> (ObjectKey, Option<i64>) {
        let key = if own.ordering_key.is_some() { WHOLE_LANE } else { self.key };
        let version = match key {
            WHOLE_LANE | UNKNOWN => event_version,
            _ if is_latest => self.version,
            // Sorting compares all events of a lane, so the version of a child object is of no use.
            _ => event_version.or(self.version.filter(|_| self.owns_ordering_key)),
        };
        (key, own.version.or(version))
    }
}
