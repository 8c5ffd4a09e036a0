//! What each provider's events say of their order. This module does no I/O.

use std::sync::LazyLock;

use hookgate_providers::{ALL, Object, Objects, Provider, Request, document};
use serde_json::Value;

/// The names of the providers whose events say anything about their order.
pub(super) static PROVIDERS: LazyLock<Vec<&'static str>> = LazyLock::new(|| {
    ALL.iter()
        .filter(|provider| provider.objects() == Objects::Defined)
        .map(|provider| provider.name)
        .collect()
});

/// What one event says of its object. There is no `Debug`, because this is content.
pub(super) struct OrderingFacts {
    /// See [`Object::key`].
    object: String,
    rank: Option<u8>,
    /// Null if the event is not JSON.
    state: Value,
    /// The former values of what the event has changed.
    before: Option<Value>,
}

impl OrderingFacts {
    /// Returns `None` unless the request has exactly one event, and that has an object.
    pub(super) fn new(provider: &Provider, request: &Request<'_>) -> Option<Self> {
        let events = provider.claimed_events(request);
        let [event] = events.as_slice() else {
            return None;
        };
        let object: &Object = event.object.as_deref()?;

        let whole: Value = serde_json::from_slice(&document(provider, request)).unwrap_or_default();
        let body = whole.pointer(event.pointer.as_deref().unwrap_or_default())?;
        let before = before(
            provider.name,
            event.event_type.as_deref().unwrap_or_default(),
            body,
        );
        Some(Self {
            object: object.key(),
            rank: object.rank,
            state: body
                .pointer(object.state_pointer)
                .cloned()
                .unwrap_or_default(),
            before: before.filter(|it| it.as_object().is_some_and(|all| !all.is_empty())),
        })
    }

    /// Whether anything speaks for this order. A user's ordering key may cover several objects, whose events say nothing
    /// of each other.
    pub(super) fn may_follow(&self, other: &Self) -> bool {
        if self.object != other.object || self.state["run_attempt"] != other.state["run_attempt"] {
            return false;
        }
        match self.rank.zip(other.rank) {
            Some((own, others)) if own != others => own > others,
            // An event that does not say what it has changed may have brought those values back.
            _ => {
                other.before.is_some()
                    && self
                        .before
                        .as_ref()
                        .is_some_and(|before| agrees(before, &other.state))
            }
        }
    }

    /// Whether both events report the same state. The rank counts too, because a deletion repeats the last state.
    pub(super) fn is_identical(&self, other: &Self) -> bool {
        !self.state.is_null()
            && (&self.object, self.rank, &self.state) == (&other.object, other.rank, &other.state)
    }
}

fn before(provider: &str, event_type: &str, body: &Value) -> Option<Value> {
    match (provider, event_type) {
        // <https://docs.stripe.com/api/events/object#event_object-data-previous_attributes>
        ("stripe", _) => body.pointer("/data/previous_attributes").cloned(),
        ("github", "issues.edited" | "pull_request.edited" | "discussion.edited") => {
            let former =
                |name: &'static str| Some((name, body["changes"][name].get("from")?.clone()));
            Some(["title", "body"].into_iter().filter_map(former).collect())
        }
        _ => None,
    }
}

/// Whether `state` has these values. An object names only what has changed in it, and null stands for a key that was added.
fn agrees(values: &Value, state: &Value) -> bool {
    match (values, state) {
        (Value::Object(values), Value::Object(_)) => values
            .iter()
            .all(|(name, value)| agrees(value, &state[name])),
        _ => values == state,
    }
}
