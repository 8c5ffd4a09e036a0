//! The events that the soak test sends. There are five kinds, each with its own handler. Every event belongs to an
//! object, and has a sequence number among that object's events.

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::support::gateway::Signed;

/// The kind of an event, named after its handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    /// For a Rust handler that processes each object's events in order.
    Ordered,
    /// Like `Ordered`, but if an event fails, later events in its lane run without waiting.
    Skipping,
    /// Like `Ordered`, but a failure halts the lane until the operator resumes it.
    Halting,
    /// For a Rust handler that processes events in any order.
    Loose,
    /// An HTTP forward.
    Forwarded,
}

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Ordered => "ordered",
            Self::Skipping => "skipping",
            Self::Halting => "halting",
            Self::Loose => "loose",
            Self::Forwarded => "forwarded",
        }
    }
}

/// A test event. `key` identifies an object, and `n` is the event's sequence number for that object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Event {
    pub(crate) kind: Kind,
    pub(crate) key: String,
    pub(crate) n: u64,
}

impl Event {
    pub(crate) fn id(&self) -> String {
        format!("evt_{}_{}", self.key, self.n)
    }

    /// Builds a Stripe webhook request for this event, signed with the current time.
    pub(crate) fn signed(&self) -> Signed {
        let (kind, object) = (
            format!("{}.changed", self.kind.name()),
            json!({"id": self.key, "n": self.n}),
        );
        let event = json!({"id": self.id(), "type": kind, "created": 1_700_000_000, "data": {"object": object}});
        Signed::stripe(event.to_string())
    }
}

/// The part of an event that handlers read.
#[derive(Debug, Deserialize)]
pub(crate) struct Received {
    pub(crate) id: String,
    pub(crate) data: Data,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Data {
    pub(crate) object: Object,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Object {
    pub(crate) id: String,
    pub(crate) n: i64,
}
