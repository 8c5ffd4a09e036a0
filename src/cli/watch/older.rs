//! Finds deliveries that may have new attempts although they are not among the newest: those that are retried or replayed.
//!
//! Attempts have no index by time. So this compares the lists of dead, dismissed and pending deliveries between polls,
//! and reads the replays of single deliveries from the audit log.

use std::collections::HashMap;

use chrono::{DateTime, Utc};
use hookgate_api::cursor::Page;
use hookgate_client::{Client, Failure};
use hookgate_operations::deliveries::api::DeliverySummary;
use serde::Deserialize;
use uuid::Uuid;

use super::{attempt_count, last_attempt_at};

/// The size of the API's largest page.
const MAX_LISTED: &str = "200";

type Query = [(&'static str, String)];

#[derive(Debug, Default)]
pub(super) struct OlderDeliveries {
    dead: Snapshot,
    dismissed: Snapshot,
    pending: Snapshot,
    /// The id of the newest audit entry that has been handled.
    last_replay: i64,
}

#[derive(Deserialize)]
struct AuditEntry {
    id: i64,
    at: DateTime<Utc>,
    object: String,
}

impl OlderDeliveries {
    /// Returns the deliveries that have changed since the last poll. If a request fails, the next poll catches up.
    pub(super) async fn poll(
        &mut self,
        api: &Client,
        filters: &Query,
        begun: DateTime<Utc>,
    ) -> Vec<Uuid> {
        let mut changed = Vec::new();
        let lists = [
            ("dead", &mut self.dead),
            ("dismissed", &mut self.dismissed),
            ("pending", &mut self.pending),
        ];
        for (state, snapshot) in lists {
            let query = extended(
                filters,
                &[("state", state), ("errors", "true"), ("limit", MAX_LISTED)],
            );
            if let Ok(page) = api.get::<Page<DeliverySummary>>("deliveries", &query).await {
                changed.extend(snapshot.update(&page, begun));
            }
        }

        // A tenant's token can't read the audit log.
        changed.extend(self.replayed(api, filters, begun).await.unwrap_or_default());
        changed
    }

    async fn replayed(
        &mut self,
        api: &Client,
        filters: &Query,
        begun: DateTime<Utc>,
    ) -> Result<Vec<Uuid>, Failure> {
        let replays = api
            .get::<Page<AuditEntry>>("audit", &[("action", "delivery.replay".to_owned())])
            .await?;

        let mut replayed = Vec::new();
        for replay in replays
            .items
            .iter()
            .filter(|replay| replay.id > self.last_replay && replay.at >= begun)
        {
            let query = extended(filters, &[("id", replay.object.as_str())]);
            let matching = api
                .get::<Page<DeliverySummary>>("deliveries", &query)
                .await?;
            replayed.extend(matching.items.iter().map(|delivery| delivery.id));
        }
        self.last_replay = replays
            .items
            .first()
            .map_or(self.last_replay, |newest| newest.id);
        Ok(replayed)
    }
}

fn extended(filters: &Query, more: &[(&'static str, &str)]) -> Vec<(&'static str, String)> {
    let more = more.iter().map(|&(name, value)| (name, value.to_owned()));
    filters.iter().cloned().chain(more).collect()
}

/// The deliveries that a list had at the last poll, each with its number of attempts.
#[derive(Debug, Default)]
struct Snapshot(HashMap<Uuid, i64>);

impl Snapshot {
    /// Returns the deliveries that have a new attempt, or have left the list's state.
    fn update(&mut self, page: &Page<DeliverySummary>, begun: DateTime<Utc>) -> Vec<Uuid> {
        let mut previous = std::mem::take(&mut self.0);
        let mut changed = Vec::new();
        for delivery in &page.items {
            let attempts = attempt_count(delivery);
            let has_run = last_attempt_at(delivery).is_some_and(|at| at >= begun);
            if previous.remove(&delivery.id) != Some(attempts) && has_run {
                changed.push(delivery.id);
            }
            self.0.insert(delivery.id, attempts);
        }

        // A delivery that newer ones have pushed onto the next page has not changed.
        let end_of_page = page
            .items
            .last()
            .filter(|_| page.next.is_some())
            .map_or(Uuid::nil(), |last| last.id);
        changed.extend(previous.into_keys().filter(|id| *id > end_of_page));
        changed
    }
}

#[cfg(test)]
mod tests {
    use hookgate_operations::deliveries::samples;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_delivery_is_reported_if_it_has_a_new_attempt_or_leaves_the_list() {
        let begun: DateTime<Utc> = "2026-01-31T12:00:00Z".parse().unwrap();
        let dead = |attempts: i64, at: &str| -> Vec<DeliverySummary> {
            vec![samples::delivery(
                json!({"handlers": [{"handler": "app", "attempts": attempts, "attempted_at": at}]}),
            )]
        };
        let (before, after) = ("2026-01-30T12:00:00Z", "2026-01-31T12:00:05Z");

        let mut snapshot = Snapshot::default();
        let polls = [
            dead(1, before),
            dead(2, after),
            dead(2, after),
            Vec::new(),
            Vec::new(),
        ];
        assert_eq!(
            polls.map(|items| snapshot.update(&Page { items, next: None }, begun).len()),
            [0, 1, 0, 1, 0]
        );
    }
}
