//! Decides what a forward does with a *bundle*: a provider's request that contains several events.

use hookgate_providers::{Events, Provider};

use crate::{HandlerPolicy, Order, SourceSettings};

/// How a forward without a script or `batch` sends a bundle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bundles {
    /// Byte for byte, so that the application can verify the provider's signature.
    Unchanged,
    /// In one request, without duplicates and the events that the forward's filters exclude.
    Trimmed,
    /// In a request for each event, so that each can wait for the earlier events of its record.
    Split,
}

impl Bundles {
    /// `is_unsigned` says whether the forward has `sign = "none"`, and `sources` are those in its `from`.
    pub(super) fn choose(
        is_unsigned: bool,
        responds: bool,
        policy: &HandlerPolicy,
        sources: &[&SourceSettings],
    ) -> Self {
        let providers: Vec<&Provider> = sources
            .iter()
            .map(|source| &source.provider)
            .filter(|provider| provider.events != Events::Whole)
            .collect();
        // One request gets one response, and so must not be split.
        let is_answered = |provider: &Provider| responds && provider.may_await_response();
        let needs_split =
            |provider: &&Provider| has_lanes(provider, policy) && !is_answered(provider);

        if is_unsigned && providers.iter().any(|provider| provider.covers.body) {
            Self::Unchanged
        } else if providers.iter().any(needs_split) {
            Self::Split
        } else {
            Self::Trimmed
        }
    }
}

/// Whether the provider's events can be in different lanes of a handler with this policy.
fn has_lanes(provider: &Provider, policy: &HandlerPolicy) -> bool {
    match policy.order {
        Order::None => false,
        _ if policy.ordering_key.is_some() => true,
        Order::Object => provider.has_records(),
        Order::Lane | Order::Latest => !provider.ordering_key.is_empty(),
    }
}
