//! Writes entries of the intake log to the database, and reports for each whether it was recorded, must be retried, or
//! can never be recorded. The local log and the bucket log both use this.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use chrono::Days;
use hookgate_config::is_endpoint;
use hookgate_store::database::partition_creation::ensure_day;
use hookgate_store::database::query;
use hookgate_store::outage;
use hookgate_store::sql::config::endpoints;
use hookgate_store::sql::retention::{erasures, partitions};
use uuid::Uuid;

use super::log::{LogEntry, StoredEntry};
use crate::arrival::Arrival;
use crate::database::timeouts::with_ingest_timeout;
use crate::record::pending::{NotDurable, Pending};
use crate::record::write::Writer;
use crate::sources::Sources;

/// The interval between checks of whether the database has recovered.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// What it takes to record entries.
#[derive(Debug, Clone)]
pub(super) struct Transfer {
    pub(super) writer: Arc<Writer>,
    /// Used to look up each source's provider.
    pub(super) sources: Arc<Sources>,
}

/// The result of writing one log entry to the database.
#[derive(PartialEq, Eq)]
pub(super) enum EntryOutcome {
    Recorded,
    /// The database will refuse this entry every time.
    Unrecordable(String),
    RetryLater,
}

impl Transfer {
    /// Writes a batch of log entries to the database. This is safe even if some of them were recorded before.
    pub(super) async fn write(&self, stored: &[StoredEntry]) -> Vec<EntryOutcome> {
        let mut arrivals: Vec<_> = stored.iter().map(|stored| self.arrival(stored)).collect();
        if self.reject_other_tenants(&mut arrivals).await.is_err() {
            return stored.iter().map(|_| EntryOutcome::RetryLater).collect();
        }

        let ids: Vec<Uuid> = arrivals
            .iter()
            .flatten()
            .map(|arrival| arrival.id)
            .collect();
        self.create_far_partitions(ids.iter().copied()).await;
        let mut outcomes = Vec::with_capacity(stored.len());
        let mut arrivals = arrivals.into_iter().peekable();

        // Whether an object's body is a retry depends on the body before it, so each object is in a write only once.
        while arrivals.peek().is_some() && !outcomes.contains(&EntryOutcome::RetryLater) {
            let mut objects = HashSet::new();
            let mut is_first = |arrival: &Result<Arrival, String>| {
                let own_ids = || arrival.iter().flat_map(Arrival::own_ids);
                let is_first = own_ids().all(|id| !objects.contains(&id));
                objects.extend(own_ids());
                is_first
            };

            let together = std::iter::from_fn(|| arrivals.next_if(&mut is_first)).collect();
            outcomes.extend(self.write_batch(together).await);
        }
        outcomes.resize_with(stored.len(), || EntryOutcome::RetryLater);

        // An erasure that ran while these requests were in the log has missed them, so make erasures scan this range of
        // delivery ids again. If `rescan_erasures` fails, keep the entries in the log and retry. Deduplication prevents
        // them from being recorded twice.
        if outcomes.contains(&EntryOutcome::Recorded) && !self.rescan_erasures(&ids).await {
            for outcome in outcomes
                .iter_mut()
                .filter(|outcome| **outcome == EntryOutcome::Recorded)
            {
                *outcome = EntryOutcome::RetryLater;
            }
        }
        outcomes
    }

    fn arrival(&self, stored: &StoredEntry) -> Result<Arrival, String> {
        let provider = self.sources.provider(&stored.entry.source);
        let mut arrival = Arrival::from_log(stored, provider, &self.writer.data_keys)?;
        arrival
            .prepare(&self.writer.routing_table(), &self.writer.data_keys)
            .map_err(|why| why.to_string())?;
        Ok(arrival)
    }

    /// A restored backup may lack an endpoint, whose name can then go to another tenant. That one must not get its events.
    async fn reject_other_tenants(
        &self,
        arrivals: &mut [Result<Arrival, String>],
    ) -> sqlx::Result<()> {
        let names: Vec<String> = arrivals
            .iter()
            .flatten()
            .filter(|one| one.tenant.is_some())
            .map(|one| one.source.to_string())
            .collect();
        if names.is_empty() {
            return Ok(());
        }

        let reading = query(&self.writer.pool, async |conn| {
            endpoints::tenants_of(conn, &names).await
        });
        let read = with_ingest_timeout(reading).await;
        outage::record_result("intake_tenants", &read);
        let tenants: HashMap<String, String> = read?.into_iter().collect();
        for entry in arrivals {
            if let Ok(arrival) = &*entry
                && let (Some(then), Some(now)) =
                    (arrival.tenant.as_deref(), tenants.get(&*arrival.source))
                && then != now.as_str()
            {
                let why = format!(
                    "it came for the tenant {then}, but the endpoint now belongs to {now}; have the provider resend it \
                     to an endpoint of {then}"
                );
                *entry = Err(why);
            }
        }
        Ok(())
    }

    /// Writes the arrivals as one batch, and waits for the outcome of each.
    async fn write_batch(&self, arrivals: Vec<Result<Arrival, String>>) -> Vec<EntryOutcome> {
        let mut pending = Vec::with_capacity(arrivals.len());
        let mut receivers = Vec::with_capacity(arrivals.len());
        for arrival in arrivals {
            receivers.push(arrival.map(|arrival| {
                let source = arrival.source.to_string();
                let (waiting, receiver) = Pending::new(arrival.into(), None);
                pending.push(waiting);
                (source, receiver)
            }));
        }
        self.writer.write(pending).await;
        let mut outcomes = Vec::with_capacity(receivers.len());
        for receiver in receivers {
            outcomes.push(match receiver {
                Ok((source, receiver)) => match receiver.await.unwrap_or(Err(NotDurable::Failed)) {
                    Ok(_) => EntryOutcome::Recorded,
                    Err(NotDurable::Unstorable) if self.writer.known_id(&source).is_none() => {
                        let why = if is_endpoint(&source) {
                            "the database does not know its endpoint; create that endpoint again, for the same tenant"
                        } else {
                            "the database does not know its source; configure that source"
                        };
                        EntryOutcome::Unrecordable(why.into())
                    }
                    Err(NotDurable::Unstorable) => {
                        EntryOutcome::Unrecordable("the database refuses its data; the log has the error".into())
                    }
                    Err(NotDurable::Busy | NotDurable::TooSlow | NotDurable::Failed) => EntryOutcome::RetryLater,
                },
                Err(why) => EntryOutcome::Unrecordable(why),
            });
        }
        outcomes
    }

    /// Makes erasure orders scan this range of ids again. An erasure may already have scanned the range while these
    /// deliveries were still in the log, and so missed them. Returns `false` if the update fails.
    async fn rescan_erasures(&self, ids: &[Uuid]) -> bool {
        let (Some(first), Some(last)) = (ids.iter().min(), ids.iter().max()) else {
            return true;
        };
        let updating = query(&self.writer.pool, async |conn| {
            erasures::rescan(conn, *first, *last).await
        });
        let updated = with_ingest_timeout(updating).await;
        outage::record_result("late_erasures", &updated);
        updated.is_ok()
    }

    /// Creates partitions for entries from before yesterday, or stamped by a clock that is days ahead. No other code
    /// creates them: maintenance creates partitions only for the next few days, and the writer only around today.
    async fn create_far_partitions(&self, ids: impl Iterator<Item = Uuid>) {
        let today = self.writer.clock.now().date_naive();
        let near = today - Days::new(1)..=today + Days::new(1);
        let days: BTreeSet<_> = ids
            .filter_map(partitions::stamped_at)
            .map(|at| at.date_naive())
            .collect();
        for day in days.into_iter().filter(|day| !near.contains(day)) {
            outage::record_result(
                "partitions",
                &with_ingest_timeout(ensure_day(&self.writer.pool, day)).await,
            );
        }
    }

    /// Waits until the database responds to a simple query, and calls `meanwhile` before each try. Polling with the real
    /// write instead would log an error on every try, throughout an outage.
    pub(super) async fn wait_for_database(&self, meanwhile: impl Fn()) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            meanwhile();
            if with_ingest_timeout(self.writer.clock.refresh(&self.writer.pool))
                .await
                .is_ok()
            {
                return;
            }
        }
    }
}

/// The maximum number of entries, and of bytes, that are recorded in one batch.
#[derive(Debug, Clone, Copy)]
pub(super) struct TransferLimit {
    configured: (usize, usize),
    entries: usize,
}

impl TransferLimit {
    pub(super) fn new(configured: (usize, usize)) -> Self {
        Self {
            configured,
            entries: configured.0,
        }
    }

    pub(super) fn now(self) -> (usize, usize) {
        (self.entries, self.configured.1)
    }

    /// Allows half of the entries that were `tried` if none of them was `done`, and doubles the limit otherwise. A slow
    /// database may time out on large batches but still accept small ones, and each failed try costs seconds.
    pub(super) fn adapt(&mut self, tried: usize, done: usize) {
        match (tried, done) {
            // A single entry did not fail for its batch's size.
            (0 | 1, 0) => {}
            (_, 0) => self.entries = tried / 2,
            _ => self.entries = (self.entries * 2).min(self.configured.0),
        }
    }
}

/// How many of the first `entries` keep within a number of entries and of bytes. It is at least 1.
pub(super) fn count_that_fit<'e>(
    entries: impl Iterator<Item = &'e LogEntry>,
    (max_entries, max_bytes): (usize, usize),
) -> usize {
    crate::record::recorder::count_that_fit(
        entries.take(max_entries).map(|entry| entry.bytes.len()),
        max_bytes,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfer_batch_size_halves_after_a_failure_and_doubles_after_a_success() {
        let mut limit = TransferLimit::new((256, 1 << 20));
        let sizes =
            [(1, 0), (30, 0), (15, 0), (7, 7), (2, 0), (1, 0), (1, 1)].map(|(tried, done)| {
                limit.adapt(tried, done);
                limit.now().0
            });
        assert_eq!(sizes, [256, 15, 7, 14, 1, 1, 2]);
    }
}
