//! Sums up what an incident has affected, for the list of past incidents.

use std::collections::HashMap;

use chrono::{DateTime, TimeDelta, Utc};
use hookgate_config::findings::{FindingKind, kinds};
use serde::{Deserialize, Serialize};

use crate::findings::Finding;

/// The findings whose `count` is a number of jobs or requests.
static COUNTS_EVENTS: [&FindingKind; 12] = [
    &kinds::JOB_DEAD,
    &kinds::JOB_OVERTAKEN,
    &kinds::JOB_HELD,
    &kinds::JOB_RETRYING,
    &kinds::QUEUE_OLD,
    &kinds::HANDLER_UNSERVED,
    &kinds::REQUEST_REFUSED,
    &kinds::REFUSALS_BURST,
    &kinds::REFUSALS_VERIFIED,
    &kinds::SOURCE_MISDIRECTED,
    &kinds::SOURCE_UNTYPED,
    &kinds::DELIVERY_PARKED,
];

/// The worst that an incident has been. `sql::save` copies it to `past_incidents` when the incident resolves.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Impact {
    cause: String,
    events: Option<i64>,
    began_at: DateTime<Utc>,
}

impl Impact {
    /// Describes an incident's current causes, of which the first is the likely one. Returns `None` if it has none.
    pub(super) fn new(causes: &[&Finding], now: DateTime<Utc>) -> Option<Self> {
        let first = causes.first()?;

        // The findings about one handler or source count the same events.
        let mut events_by_subject: HashMap<&str, i64> = HashMap::new();
        for finding in causes {
            if let Some(events) = affected_events(finding) {
                let most = events_by_subject.entry(finding.subject()).or_default();
                *most = events.max(*most);
            }
        }

        // A handler fails for some time before that is an incident.
        let seconds_down = first.detail["seconds"]
            .as_i64()
            .filter(|_| first.is(&kinds::HANDLER_FAILING));
        Some(Self {
            cause: cause(first).to_owned(),
            events: events_by_subject.into_values().reduce(|a, b| a + b),
            began_at: now - TimeDelta::seconds(seconds_down.unwrap_or_default()),
        })
    }

    /// Takes the cause and the number of events from a later poll, if more events were affected then.
    pub(super) fn update(&mut self, later: Self) {
        if later.events > self.events {
            self.cause = later.cause;
            self.events = later.events;
        }
    }
}

/// Only the first sentence of a summary is kept. The rest may name an event, and an erasure does not reach past incidents.
fn cause(finding: &Finding) -> &str {
    finding.detail["cause"]
        .as_str()
        .or_else(|| finding.summary.split(". ").next())
        .unwrap_or_default()
}

fn affected_events(finding: &Finding) -> Option<i64> {
    if finding.is(&kinds::HANDLER_FAILING) || finding.is(&kinds::LANE_HALTED) {
        let waiting = finding.detail["waiting"].as_i64().unwrap_or_default();
        return Some(finding.detail["jobs"].as_i64()? + waiting);
    }
    let counts_events = COUNTS_EVENTS.iter().any(|kind| finding.is(kind));
    counts_events.then_some(finding.count)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_outage_keeps_its_beginning_and_its_largest_backlog() {
        let at = |second| DateTime::from_timestamp(second, 0).unwrap();
        let down = |waiting: i64| {
            Finding::new(&kinds::HANDLER_FAILING, "billing", "").detail(
                json!({ "cause": "status 500", "jobs": 10, "waiting": waiting, "seconds": 40 }),
            )
        };
        let retrying = Finding::new(&kinds::JOB_RETRYING, "billing", "").count(10);

        let mut impact = Impact::new(&[&down(0)], at(100)).unwrap();
        impact.update(Impact::new(&[&down(30), &retrying], at(110)).unwrap());
        impact.update(Impact::new(&[&retrying], at(120)).unwrap());
        assert_eq!(
            (impact.cause.as_str(), impact.events, impact.began_at),
            ("status 500", Some(40), at(60))
        );
    }
}
