//! Compares two events with the same version by their content, to find out which came first. This module does no I/O.
//!
//! Two things show the order: the events' ranks (a creation comes before an update), and the previous values that some
//! providers list in an update, which match the state in the event before it.

use std::sync::LazyLock;

use hookgate_providers::{ALL, Objects, Provider, Request, Stage, document};
use serde_json::Value;

/// The names of the providers whose events say anything about their order.
pub(super) static PROVIDERS: LazyLock<Vec<&'static str>> = LazyLock::new(|| {
    ALL.iter()
        .filter(|provider| provider.objects() == Objects::Defined || provider.has_records())
        .map(|provider| provider.name)
        .collect()
});

/// What one event says of its object. There is no `Debug`, because this is content.
pub(super) struct OrderingFacts {
    /// The key of the object. For an event without one, the name and part of its record.
    object: String,
    /// The event's stage in the object's life. A higher rank comes later.
    rank: Option<u8>,
    /// The object as the event reports it. Null if the event is not JSON.
    state: Value,
    /// The former values of what the event has changed.
    previous: Option<Value>,
}

impl OrderingFacts {
    /// Returns `None` unless the request has exactly one event, and that has an object or a record.
    pub(super) fn new(provider: &Provider, request: &Request<'_>) -> Option<Self> {
        let events = provider.claimed_events(request);
        let [event] = events.as_slice() else {
            return None;
        };
        let (object, rank, state_pointer) = match (&event.object, &event.record) {
            (Some(object), _) => (object.key(), object.rank, object.state_pointer),
            (None, Some(record)) => {
                let part = record.part.as_deref().unwrap_or_default();
                (
                    format!("{}\n{part}", record.name),
                    Some(rank_of(record.stage)),
                    "",
                )
            }
            (None, None) => return None,
        };

        let whole: Value = serde_json::from_slice(&document(provider, request)).unwrap_or_default();
        let body = whole.pointer(event.pointer.as_deref().unwrap_or_default())?;
        let previous = previous_values(
            provider.name,
            event.event_type.as_deref().unwrap_or_default(),
            body,
        );
        Some(Self {
            object,
            rank,
            state: body.pointer(state_pointer).cloned().unwrap_or_default(),
            previous: previous
                .filter(|values| values.as_object().is_some_and(|fields| !fields.is_empty())),
        })
    }

    /// Whether there is evidence that this event came after `other`.
    pub(super) fn may_follow(&self, other: &Self) -> bool {
        // Events of different objects say nothing about each other. Nor do those of two attempts of a GitHub workflow run.
        if self.object != other.object || self.state["run_attempt"] != other.state["run_attempt"] {
            return false;
        }
        match self.rank.zip(other.rank) {
            Some((own, others)) if own != others => own > others,
            // If `other` does not list its changes, it may be the later event, and have brought these values back.
            _ => {
                other.previous.is_some()
                    && self
                        .previous
                        .as_ref()
                        .is_some_and(|previous| has_values(previous, &other.state))
            }
        }
    }

    /// Whether both events report the same state. The rank counts too, because a deletion repeats the last state.
    pub(super) fn is_identical(&self, other: &Self) -> bool {
        !self.state.is_null()
            && (&self.object, self.rank, &self.state) == (&other.object, other.rank, &other.state)
    }
}

fn rank_of(stage: Option<Stage>) -> u8 {
    match stage {
        Some(Stage::Created) => 0,
        None => 1,
        Some(Stage::Deleted) => u8::MAX,
    }
}

/// The values that the changed fields had before this event, if the provider lists them.
fn previous_values(provider: &str, event_type: &str, body: &Value) -> Option<Value> {
    match (provider, event_type) {
        // <https://docs.stripe.com/api/events/object#event_object-data-previous_attributes>
        ("stripe", _) => body.pointer("/data/previous_attributes").cloned(),
        ("github", "issues.edited" | "pull_request.edited" | "discussion.edited") => {
            let previous_value =
                |name: &'static str| Some((name, body["changes"][name].get("from")?.clone()));
            Some(
                ["title", "body"]
                    .into_iter()
                    .filter_map(previous_value)
                    .collect(),
            )
        }
        _ => None,
    }
}

/// Whether `state` has these values. An object names only what has changed in it, and null stands for a key that was added.
fn has_values(values: &Value, state: &Value) -> bool {
    match (values, state) {
        (Value::Object(values), Value::Object(_)) => values
            .iter()
            .all(|(name, value)| has_values(value, &state[name])),
        _ => values == state,
    }
}
