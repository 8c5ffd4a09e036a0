//! Identifies the object, such as an invoice, that an event is about. One lane can have events of several objects, and
//! only versions of the same object can be compared. This module does no I/O.
//!
//! Only a hash of the object is stored. Handlers read the object from the stored request, so encryption, erasure and
//! the archive have nothing more to cover.

use hookgate_providers::{Object, Placed};
use serde::{Deserialize, Serialize};

use crate::hashes::short_hash;

/// Identifies an object within a lane: a negative hash, [`WHOLE_LANE`] or [`UNKNOWN`]. SQL relies on these values.
pub type ObjectKey = i64;
/// All events of the lane describe one object, because the user chose the ordering key. In a record's lane, the event
/// describes the record itself, and not one of its parts.
pub const WHOLE_LANE: ObjectKey = 0;
/// The job is compared with no other, and always runs.
pub const UNKNOWN: ObjectKey = 1;

/// The lowest version that counts as a timestamp. In Unix seconds, it is in 1973. A lower version is a counter or a
/// status, which can't be compared with that of another object.
pub(crate) const MIN_TIMESTAMP: i64 = 100_000_000;

/// What a source's settings say about an event's object. The intake log stores this.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventObject {
    pub key: ObjectKey,
    pub version: Option<i64>,
    /// Whether the event's ordering key names this object, and not a parent.
    pub owns_ordering_key: bool,
    /// The hash of [`Object::short_id`], which shows whether a handler's own ordering key names this object.
    id_hash: Option<i64>,
}

impl EventObject {
    pub fn new(object: Option<&Object>) -> Self {
        match object {
            None => Self::from_ordering_key(false),
            // An object without a type stands for an ordering key that the user chose.
            Some(object) if object.kind.is_empty() => Self {
                version: object.version,
                ..Self::from_ordering_key(true)
            },
            Some(object) => Self {
                key: hash(&object.key()),
                version: object.version,
                owns_ordering_key: object.owns_ordering_key,
                id_hash: Some(hash(object.short_id())),
            },
        }
    }

    /// For an event whose ordering key the user chose. Without a key, its object is unknown.
    pub fn from_ordering_key(has_key: bool) -> Self {
        let key = if has_key { WHOLE_LANE } else { UNKNOWN };
        Self {
            key,
            version: None,
            owns_ordering_key: has_key,
            id_hash: None,
        }
    }

    /// Uses the event's version, unless the provider defines the object and so knows its version better.
    pub fn with_event_version(self, version: Option<i64>) -> Self {
        if is_provider_defined(self.key) {
            return self;
        }
        Self {
            version: version.or(self.version),
            ..self
        }
    }

    /// Returns the object and version of a handler's job. `custom` has the key and version at the handler's own
    /// locations, which take precedence. `event_version` is the version that goes with the source's ordering key.
    pub fn for_job(
        self,
        custom: &Placed,
        event_version: Option<i64>,
        is_latest: bool,
    ) -> (ObjectKey, Option<i64>) {
        let key = if custom.ordering_key.is_some() {
            WHOLE_LANE
        } else {
            self.key
        };
        // Whether the lane's key names this object, and not a parent that other objects share.
        let is_alone_in_lane = match &custom.ordering_key {
            Some(custom_key) => self.is_named_by(custom_key),
            None => self.owns_ordering_key,
        };

        let version = if is_latest && is_provider_defined(key) {
            // The job is compared only with jobs of the same object.
            self.version
        } else if is_alone_in_lane {
            event_version.or(self.version)
        } else if is_latest {
            // The object's own version must not supersede the jobs of other objects in the lane.
            event_version
        } else {
            // Sorting compares the events of all objects in the lane, and drops none.
            event_version.or(self.version.filter(|version| *version >= MIN_TIMESTAMP))
        };
        (key, custom.version.or(version))
    }

    /// Whether one of the parts of a handler's ordering key is this object's id.
    fn is_named_by(self, ordering_key: &str) -> bool {
        ordering_key
            .split('|')
            .any(|part| self.id_hash == Some(hash(part)))
    }
}

/// Whether `key` is the hash of an object that the provider's catalogue defines.
fn is_provider_defined(key: ObjectKey) -> bool {
    key < WHOLE_LANE
}

/// Hashes an object's key or id. The result is negative, so it never equals [`WHOLE_LANE`] or [`UNKNOWN`].
pub(crate) fn hash(text: &str) -> i64 {
    let hash = short_hash(&[b"object key", text.as_bytes()]);
    i64::from_be_bytes(std::array::from_fn(|n| hash[n])) | i64::MIN
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: i64 = 1_800_000_000;

    fn version_of_child(version: i64, own_key: Option<&str>, is_latest: bool) -> Option<i64> {
        let child = EventObject {
            key: -1,
            version: Some(version),
            owns_ordering_key: false,
            id_hash: Some(hash("7")),
        };
        let own = Placed {
            ordering_key: own_key.map(str::to_owned),
            version: None,
        };
        child.for_job(&own, None, is_latest).1
    }

    #[test]
    fn a_handlers_key_gets_the_version_only_of_the_object_that_it_names() {
        assert_eq!(version_of_child(TIME, Some("7"), true), Some(TIME));
        assert_eq!(version_of_child(2, Some("parent|7"), true), Some(2));
        assert_eq!(version_of_child(TIME, Some("parent"), true), None);
    }

    #[test]
    fn siblings_are_sorted_by_their_timestamps_but_not_by_their_statuses() {
        assert_eq!(version_of_child(TIME, None, false), Some(TIME));
        assert_eq!(version_of_child(2, None, false), None);
    }
}
