//! Applies a handler's current condition (`when`) to a stored delivery. Replays and their plans both use this.

use std::collections::HashSet;

use hookgate_base::condition::Filter;
use hookgate_base::unpack::{Packed, run_blocking_if};
use hookgate_providers::{Provider, find};
use hookgate_receive::routing::matching;
use hookgate_store::sql::requests::deliveries::Stored;
use serde_json::Value;

/// Returns the indexes of the events that the condition excludes. `events` is the number of events in the delivery.
pub(crate) fn excluded_events(stored: &Stored, events: i32, when: Option<&Value>) -> HashSet<i32> {
    let Some(condition) = when.map(Filter::stored) else {
        return HashSet::new();
    };
    let provider = find(&stored.provider).copied().unwrap_or(Provider::DEFAULT);
    let checks: Vec<_> = (0..events).map(|event| (event, &condition)).collect();

    let is_compressed = Packed::new(
        &hookgate_base::headers::decode(&stored.headers),
        &stored.body,
    )
    .is_some();
    let misses = run_blocking_if(is_compressed, || {
        matching::misses(&provider, stored, &checks)
    });
    (0..events)
        .zip(misses)
        .filter_map(|(event, miss)| miss.map(|_| event))
        .collect()
}
