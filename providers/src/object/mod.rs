//! The object that an event describes, and how to tell which of two events has its newer state.
//!
//! An event may replace another only if both have the same [`Object`]. Which events wait for each other depends on their
//! [`crate::Record`].

mod catalogue;
mod compound;
mod payload;
mod provider;
mod reader;
mod rule;

pub(crate) use compound::is_compound;
pub use payload::Payload;
pub(crate) use reader::ObjectReader;
pub(crate) use rule::{RANK_CREATED, RANK_DELETED, Types, matches};

use crate::Event;

/// The object whose state an event reports.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Object {
    /// The type of the object, such as `invoice`. It is empty for [`Objects::OrderingKey`].
    pub kind: String,
    /// The id of the object, which is unique for its type and account.
    pub id: String,
    /// The account or shop that owns the object, if the id alone is not unique or the provider names one.
    pub account: Option<String>,
    /// Increases with the object's changes, in one unit for all its events. Without it, the event can't be ordered.
    pub version: Option<i64>,
    /// The position in the object's lifecycle. Of two events with the same version, the one with the higher rank is
    /// newer. Equal or missing ranks say nothing.
    pub rank: Option<u8>,
    /// Whether the event's ordering key names this object, and not a parent.
    pub owns_ordering_key: bool,
    /// The JSON pointer of the object's state, relative to the event. It is empty if that is the whole event. If
    /// two events of an object have the same state and rank, their order does not matter.
    pub state_pointer: &'static str,
    /// How much of the object the event contains.
    #[doc(hidden)]
    pub payload: Payload,
}

impl Object {
    /// The account, type and id as one string, such as `acct_1/invoice/in_1`. Different objects of a source have
    /// different keys. For [`Objects::OrderingKey`], this is the ordering key.
    pub fn key(&self) -> String {
        if self.kind.is_empty() {
            return self.id.clone();
        }

        let parts = [
            self.account.as_deref(),
            Some(self.kind.as_str()),
            Some(self.id.as_str()),
        ];
        let escaped: Vec<String> = parts
            .into_iter()
            .flatten()
            .map(|part| part.replace('%', "%25").replace('/', "%2F"))
            .collect();
        escaped.join("/")
    }

    /// The object of a whole request, as its newest event describes it. A batch has an object only if all its events
    /// have the same one, and a version only if all have one.
    pub fn of_request(events: &[Event]) -> Option<Self> {
        let objects: Vec<&Self> = events
            .iter()
            .map(|event| event.object.as_deref())
            .collect::<Option<_>>()?;
        let newest = *objects
            .iter()
            .max_by_key(|object| (object.version, object.rank))?;
        if objects
            .iter()
            .any(|object| object.identity() != newest.identity())
        {
            return None;
        }

        let all_have_versions = objects.iter().all(|object| object.version.is_some());
        Some(Self {
            version: newest.version.filter(|_| all_have_versions),
            ..newest.clone()
        })
    }

    /// The first part of the id, which is what a user's ordering key for this object would contain.
    #[doc(hidden)]
    pub fn short_id(&self) -> &str {
        self.id.split_once(':').map_or(&self.id, |(first, _)| first)
    }

    /// The object's version, if a user's ordering key names this object. A key that names a parent covers several
    /// objects, whose versions may not be comparable.
    #[doc(hidden)]
    pub fn version_under(&self, ordering_key: &str) -> Option<i64> {
        self.version
            .filter(|_| ordering_key.split('|').any(|part| part == self.short_id()))
    }

    fn identity(&self) -> (Option<&str>, &str, &str) {
        (self.account.as_deref(), &self.kind, &self.id)
    }
}

/// How a provider's events get their [`Object`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Objects {
    /// The catalogue defines the objects. Some event types may have none.
    Defined,
    /// The ordering key is the object, because it was configured or the provider is not built in.
    OrderingKey,
    /// No event has an object, so none replaces another.
    Unknown,
}
