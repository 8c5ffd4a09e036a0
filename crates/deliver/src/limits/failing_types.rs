//! Tracks which event types fail at a forward's destination, so that a bug in the code for one type does not keep the
//! circuit breaker open for all types. This module does no I/O.
//!
//! A burst of failures of one type looks like an outage, and opens the breaker. `limits/probe_choice.rs` then sends an event of
//! another type. If that succeeds, the failing type is *isolated*: it can't open the breaker again until it has recovered.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::{Duration, Instant};

use hookgate_store::breaker::HealthReport;

/// Senders choose event types, so the number that is tracked needs a limit.
const MAX_TYPES: usize = 256;

/// A type that has not been tried for this long is forgotten.
const MAX_AGE: Duration = Duration::from_secs(3600);

/// The minimum time between two searches for a job whose type has not been tried.
pub(crate) const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// A hash of an event type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct TypeKey(u64);

impl TypeKey {
    pub(crate) fn new(event_type: Option<&str>) -> Self {
        Self(BuildHasherDefault::<DefaultHasher>::default().hash_one(event_type))
    }
}

#[derive(Debug)]
struct FailingType {
    last_tried: Instant,
    /// Whether another type has succeeded since this one began to fail.
    is_isolated: bool,
}

/// The event types of one forward that this process has tried without success.
#[derive(Debug, Default)]
pub(crate) struct FailingTypes {
    types: HashMap<TypeKey, FailingType>,
    /// The HTTP status of the most recent failure.
    last_status: Option<u16>,
    last_search: Option<Instant>,
}

impl FailingTypes {
    pub(crate) fn is_empty(&self) -> bool {
        self.types.is_empty()
    }

    /// Records the result of a request that may have reached the destination. Returns what that result means for the
    /// destination as a whole.
    pub(crate) fn record(
        &mut self,
        key: TypeKey,
        report: HealthReport,
        status: Option<u16>,
        now: Instant,
    ) -> HealthReport {
        self.types
            .retain(|_, failing| now.saturating_duration_since(failing.last_tried) < MAX_AGE);

        match report {
            HealthReport::Succeeded => {
                self.types.remove(&key);
                self.types
                    .values_mut()
                    .for_each(|other| other.is_isolated = true);
                report
            }
            HealthReport::Failed { unavailable_for } => {
                self.last_status = status;
                self.mark_tried(key, now);

                let is_isolated = self
                    .types
                    .get(&key)
                    .is_some_and(|failing| failing.is_isolated);
                if is_isolated && unavailable_for.is_none() {
                    HealthReport::FailedAlone
                } else {
                    report
                }
            }
            _ => report,
        }
    }

    /// Records a failure to connect, which no event can have caused.
    pub(crate) fn record_unreachable(&mut self) {
        self.last_status = None;
    }

    pub(crate) fn mark_tried(&mut self, key: TypeKey, now: Instant) {
        self.types
            .entry(key)
            .or_insert(FailingType {
                last_tried: now,
                is_isolated: false,
            })
            .last_tried = now;

        if self.types.len() > MAX_TYPES
            && let Some((&oldest, _)) = self
                .types
                .iter()
                .min_by_key(|(_, failing)| failing.last_tried)
        {
            self.types.remove(&oldest);
        }
    }

    pub(crate) fn last_tried(&self, key: TypeKey) -> Option<Instant> {
        self.types.get(&key).map(|failing| failing.last_tried)
    }

    /// Whether the last failure looks like a bug rather than an outage. Frameworks turn an uncaught exception into a 500,
    /// whereas reverse proxies report a missing application with 502, 503 or 504.
    pub(crate) fn suggests_bug(&self) -> bool {
        self.last_status == Some(500)
    }

    /// Returns `true` at most once in each [`SEARCH_INTERVAL`].
    pub(crate) fn start_search(&mut self, now: Instant) -> bool {
        let is_due = self
            .last_search
            .is_none_or(|last| now >= last + SEARCH_INTERVAL);
        if is_due {
            self.last_search = Some(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAILED: HealthReport = HealthReport::Failed {
        unavailable_for: None,
    };

    #[test]
    fn a_type_stops_counting_once_another_succeeds_and_counts_again_after_it_recovers() {
        let mut types = FailingTypes::default();
        let mut record =
            |name, report| types.record(TypeKey::new(Some(name)), report, None, Instant::now());

        assert_eq!(record("invoice", FAILED), FAILED);
        assert_eq!(record("invoice", FAILED), FAILED);
        record("checkout", HealthReport::Succeeded);
        assert_eq!(record("invoice", FAILED), HealthReport::FailedAlone);
        assert_eq!(record("checkout", FAILED), FAILED, "an outage still counts");

        let unavailable = HealthReport::Failed {
            unavailable_for: Some(Duration::from_secs(5)),
        };
        assert_eq!(
            record("invoice", unavailable),
            unavailable,
            "so does a 503 with Retry-After"
        );

        record("invoice", HealthReport::Succeeded);
        assert_eq!(record("invoice", FAILED), FAILED);
    }

    #[test]
    fn tracked_types_are_limited_in_number_and_age() {
        let mut types = FailingTypes::default();
        let now = Instant::now();
        for n in 0..1000 {
            types.record(TypeKey(n), FAILED, Some(500), now);
        }
        assert_eq!(types.types.len(), MAX_TYPES);

        types.record(
            TypeKey(0),
            HealthReport::Succeeded,
            Some(200),
            now + MAX_AGE,
        );
        assert!(types.is_empty());
    }
}
