//! The events that are sent. There are five kinds, each for another handler. Each event is about an object, and the
//! events of an object are numbered.

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::support::gateway::Signed;

/// The kind of an event, named after its handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    /// A Rust handler in lanes.
    Ordered,
    /// The same, but its lanes continue without an event that fails.
    Skipping,
    /// The same, but its lanes halt at a failure until the operator resumes them.
    Halting,
    /// A Rust handler without order.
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

/// An event: the `n`th about its key.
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

    /// The event as a request that Stripe would send now.
    pub(crate) fn signed(&self) -> Signed {
        let (kind, object) = (format!("{}.changed", self.kind.name()), json!({"id": self.key, "n": self.n}));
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
