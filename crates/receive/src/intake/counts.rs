//! Tracks the number of entries per source in a local log, and whether the database is unreachable. Together, these
//! decide whether a request goes through the log.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use hookgate_base::locked;
use hookgate_config::declared_name;
use hookgate_store::sql::search::Stamp;
use hookgate_telemetry as telemetry;
use tokio::sync::{Notify, watch};

use super::LogStatus;
use super::log::{Contents, LogEntry, Part};

/// How long new entries are refused after a failed append. A full disk rarely recovers within seconds. Also, after each
/// failure the log's file must be reopened, which may scan the whole file.
const BACKOFF_AFTER_FAILURE: Duration = Duration::from_secs(5);
/// The longest that a request waits for its source's entries to be recorded. If the oldest entry is older than this, the
/// drain is too far behind, and requests don't wait at all.
const MAX_DRAIN_WAIT: Duration = Duration::from_secs(1);

/// Counts the entries in the intake log. An entry is counted from just before it is appended until it is in the
/// database. While a source's count is above zero, its new requests go through the log too, so they can't overtake the
/// entry.
#[derive(Debug)]
pub(super) struct Counts {
    state: Mutex<Totals>,
    /// Whether the database is known to be unreachable. Always false while the log is empty. hookgate notices that the
    /// database is back only by recording the log's entries, so with an empty log nothing would reset this flag.
    unavailable: watch::Sender<bool>,
    /// Notified after entries are released.
    released: Notify,
    limit: u64,
}

#[derive(Debug, Default)]
struct Totals {
    sources: BTreeMap<Arc<str>, Part>,
    /// The same, with the endpoints of a template as one.
    declared: BTreeMap<String, Part>,
    bytes: u64,
    oldest: Option<DateTime<Utc>>,
    set_aside: u64,
    /// When the log last became non-empty, and how many entries were added since then.
    since: Option<(Instant, u64)>,
    /// When an append last failed.
    failed: Option<Instant>,
    /// Why the last try of the disk failed.
    fault: Option<String>,
}

/// Why a request goes through the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SpoolReason {
    /// The database could not be reached or did not record the request.
    DatabaseUnavailable,
    /// The database may be healthy, but the request goes through the log for one of three reasons. Its source has
    /// earlier entries in the log, the write queue is full, or the request timed out in the queue for large requests.
    Order,
}

impl Counts {
    /// Creates the counts from the log's existing contents. `limit` is the log's maximum size in bytes.
    pub(super) fn new(limit: u64, Contents { sources, oldest }: Contents) -> Self {
        let deliveries: u64 = sources.values().map(|part| part.deliveries).sum();
        if deliveries > 0 {
            tracing::info!(
                deliveries,
                "intake.resumed: the intake log holds deliveries of an earlier run; they are recorded first"
            );
        }

        let bytes: u64 = sources.values().map(|part| part.bytes).sum();
        let mut declared: BTreeMap<String, Part> = BTreeMap::new();
        for (source, part) in &sources {
            let sum = declared
                .entry(declared_name(source).to_owned())
                .or_default();
            (sum.deliveries, sum.bytes) =
                (sum.deliveries + part.deliveries, sum.bytes + part.bytes);
        }
        declared
            .iter()
            .for_each(|(source, part)| update_gauges(source, *part, bytes));
        let since = (deliveries > 0).then(|| (Instant::now(), deliveries));
        let state = Mutex::new(Totals {
            sources,
            declared,
            bytes,
            oldest,
            since,
            ..Totals::default()
        });
        Self {
            state,
            unavailable: watch::Sender::new(false),
            released: Notify::new(),
            limit,
        }
    }

    /// Whether new requests for this source must be written to the intake log instead of the database.
    pub(super) fn must_spool(&self, source: &str) -> bool {
        // Release the borrow of `unavailable` before locking `state`. Other methods lock `state` first and then write
        // `unavailable`, so holding both here could deadlock.
        let unavailable = *self.unavailable.borrow();
        unavailable || locked(&self.state).sources.contains_key(source)
    }

    /// If the drain has almost caught up, waits briefly until the log has no entries of this source.
    ///
    /// A waiting request adds no entry. Under steady traffic, new entries would otherwise arrive during each write of
    /// the drain, and the source would never return to direct writes.
    pub(super) async fn wait_if_almost_drained(&self, source: &str, now: DateTime<Utc>) {
        let Some(oldest) = locked(&self.state).oldest else {
            return;
        };
        let oldest_age = (now - oldest).to_std().unwrap_or_default();
        if oldest_age > MAX_DRAIN_WAIT {
            return;
        }

        tokio::select! {
            () = self.wait_until_drained(source) => {}
            () = self.wait_until_unreachable() => {}
            () = tokio::time::sleep(MAX_DRAIN_WAIT) => {}
        }
    }

    async fn wait_until_drained(&self, source: &str) {
        loop {
            // Subscribe before the check, so that a release in between is not missed.
            let released = self.released.notified();
            if !locked(&self.state).sources.contains_key(source) {
                return;
            }
            released.await;
        }
    }

    /// Completes when the database is known to be unreachable.
    pub(super) async fn wait_until_unreachable(&self) {
        // `self` owns the channel's sender, so the wait can't fail.
        let _ = self
            .unavailable
            .subscribe()
            .wait_for(|unavailable| *unavailable)
            .await;
    }

    /// Reserves space for an entry before it is appended. Returns `false` if the log is full, or if an append failed
    /// recently.
    pub(super) fn reserve(&self, entry: &LogEntry, why: SpoolReason) -> bool {
        let mut state = locked(&self.state);
        let is_backing_off = state
            .failed
            .is_some_and(|failed| failed.elapsed() < BACKOFF_AFTER_FAILURE);
        if is_backing_off || state.bytes + entry.bytes.len() as u64 > self.limit {
            return false;
        }
        if state.since.is_none() {
            tracing::warn!(
                "intake.began: the database can't store requests; they are stored in the intake log"
            );
        }
        state.add(entry);
        if why == SpoolReason::DatabaseUnavailable {
            self.set_unreachable(true);
        }
        true
    }

    /// Stops counting entries that could not be appended.
    pub(super) fn failed<'e>(&self, entries: impl IntoIterator<Item = &'e LogEntry>) {
        locked(&self.state).failed = Some(Instant::now());
        self.release(entries);
    }

    /// Releases the space reserved for entries that were recorded, permanently refused or never appended.
    pub(super) fn release<'e>(&self, entries: impl IntoIterator<Item = &'e LogEntry>) {
        let mut state = locked(&self.state);
        for entry in entries {
            state.remove(entry);
        }
        self.released.notify_waiters();
        if state.sources.is_empty() {
            self.set_unreachable(false);
            state.oldest = None;
            metrics::gauge!(telemetry::INTAKE_OLDEST_SECONDS).set(0.0);
            if let Some((since, deliveries)) = state.since.take() {
                let seconds = since.elapsed().as_secs();
                tracing::info!(
                    deliveries,
                    seconds,
                    "intake.empty: the intake log is empty again"
                );
            }
        }
    }

    /// Marks the database as unreachable, unless the log is empty.
    pub(super) fn mark_database_unavailable(&self) {
        let state = locked(&self.state);
        if !state.sources.is_empty() {
            self.set_unreachable(true);
        }
    }

    /// Marks the database as reachable again.
    pub(super) fn mark_database_available(&self) {
        self.set_unreachable(false);
    }

    /// Why the disk takes no entries, if that is known.
    pub(super) fn fault(&self) -> Option<String> {
        locked(&self.state).fault.clone()
    }

    pub(super) fn replace_fault(&self, fault: Option<String>) -> Option<String> {
        std::mem::replace(&mut locked(&self.state).fault, fault)
    }

    pub(super) fn set_aside(&self, more: u64) {
        let mut state = locked(&self.state);
        state.set_aside += more;
        metrics::gauge!(telemetry::INTAKE_SET_ASIDE).set(state.set_aside as f64);
    }

    /// Stores the arrival time of the oldest entry in the log.
    pub(super) fn set_oldest(&self, received_at: DateTime<Utc>) {
        locked(&self.state).oldest = Some(received_at);
    }

    /// Updates the metric for the age of the oldest entry in the log.
    pub(super) fn update_age_gauge(&self, now: DateTime<Utc>) {
        let age = locked(&self.state)
            .oldest
            .and_then(|oldest| (now - oldest).to_std().ok())
            .unwrap_or_default();
        metrics::gauge!(telemetry::INTAKE_OLDEST_SECONDS).set(age.as_secs_f64());
    }

    /// Returns a snapshot of the intake log's state for operators.
    pub(super) fn status(&self) -> LogStatus {
        let database_away = *self.unavailable.borrow();
        let state = locked(&self.state);
        LogStatus {
            database_away,
            deliveries: state.declared.values().map(|part| part.deliveries).sum(),
            bytes: state.bytes,
            limit: self.limit,
            oldest: state.oldest.map(Stamp),
            set_aside: state.set_aside,
            sources: state
                .declared
                .iter()
                .map(|(source, part)| (source.clone(), *part))
                .collect(),
        }
    }

    fn set_unreachable(&self, is_away: bool) {
        self.unavailable
            .send_if_modified(|known| std::mem::replace(known, is_away) != is_away);
    }
}

impl Totals {
    fn add(&mut self, entry: &LogEntry) {
        let size = entry.bytes.len() as u64;
        let declared = declared_name(&entry.source);
        let own = self.sources.entry(Arc::clone(&entry.source)).or_default();
        let sum = self.declared.entry(declared.to_owned()).or_default();
        for part in [own, &mut *sum] {
            part.deliveries += 1;
            part.bytes += size;
        }
        self.bytes += size;
        self.oldest = self.oldest.or(Some(entry.received_at));
        self.since.get_or_insert((Instant::now(), 0)).1 += 1;
        update_gauges(declared, *sum, self.bytes);
    }

    fn remove(&mut self, entry: &LogEntry) {
        let size = entry.bytes.len() as u64;
        let declared = declared_name(&entry.source);
        let (Some(own), Some(sum)) = (
            self.sources.get_mut(&entry.source),
            self.declared.get_mut(declared),
        ) else {
            return;
        };

        for part in [&mut *own, &mut *sum] {
            part.deliveries = part.deliveries.saturating_sub(1);
            part.bytes = part.bytes.saturating_sub(size);
        }
        self.bytes = self.bytes.saturating_sub(size);
        update_gauges(declared, *sum, self.bytes);
        if own.deliveries == 0 {
            self.sources.remove(&entry.source);
        }

        if sum.deliveries == 0 {
            self.declared.remove(declared);
        }
    }
}

fn update_gauges(source: &str, part: Part, bytes: u64) {
    metrics::gauge!(telemetry::INTAKE_DELIVERIES, "source" => source.to_owned())
        .set(part.deliveries as f64);
    metrics::gauge!(telemetry::INTAKE_BYTES).set(bytes as f64);
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use chrono::TimeDelta;
    use tokio::time::{Instant, sleep};

    use super::*;

    const SOURCE: &str = "github";

    /// Returns the counts of a log with one entry that has just arrived, and that entry.
    fn log_with_entry(why: SpoolReason) -> (Counts, LogEntry) {
        let empty = Contents {
            sources: BTreeMap::new(),
            oldest: None,
        };
        let counts = Counts::new(1_000, empty);
        let entry = LogEntry {
            source: SOURCE.into(),
            received_at: Utc::now(),
            bytes: Bytes::from_static(b"request"),
        };
        assert!(counts.reserve(&entry, why));
        (counts, entry)
    }

    async fn time_waited(counts: &Counts, source: &str, now: DateTime<Utc>) -> Duration {
        let start = Instant::now();
        counts.wait_if_almost_drained(source, now).await;
        start.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_arrives_during_the_last_write_of_the_drain_goes_to_the_database() {
        let (counts, entry) = log_with_entry(SpoolReason::DatabaseUnavailable);
        counts.mark_database_available();
        let write_time = Duration::from_millis(100);

        let request = async {
            let waited = time_waited(&counts, SOURCE, entry.received_at).await;
            (waited, counts.must_spool(SOURCE))
        };
        let drain = async {
            sleep(write_time).await;
            counts.release([&entry]);
        };

        let (outcome, ()) = tokio::join!(request, drain);
        assert_eq!(outcome, (write_time, false));
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_is_spooled_if_the_drain_stalls() {
        let (counts, entry) = log_with_entry(SpoolReason::Order);

        let waited = time_waited(&counts, SOURCE, entry.received_at).await;
        assert_eq!(waited, MAX_DRAIN_WAIT);
        assert!(counts.must_spool(SOURCE));
    }

    #[tokio::test(start_paused = true)]
    async fn no_request_waits_during_an_outage_behind_a_backlog_or_for_another_source() {
        let (outage, entry) = log_with_entry(SpoolReason::DatabaseUnavailable);
        let now = entry.received_at;
        assert_eq!(time_waited(&outage, SOURCE, now).await, Duration::ZERO);

        let (counts, entry) = log_with_entry(SpoolReason::Order);
        let now = entry.received_at;
        let later = now + TimeDelta::seconds(2);
        assert_eq!(time_waited(&counts, SOURCE, later).await, Duration::ZERO);
        assert_eq!(time_waited(&counts, "stripe", now).await, Duration::ZERO);
    }
}
