//! Moves requests from the intake log into the database, in order, as soon as the database accepts writes.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use chrono::Days;
use tokio::sync::Notify;
use uuid::Uuid;

use super::log::{Entry, Log, Position, SetAside, StoredEntry};
use super::occupancy::Occupancy;
use crate::database::partition_creation::ensure_day;
use crate::database::{query, single};
use crate::receive::arrival::Arrival;
use crate::receive::database_clock::query_time;
use crate::receive::database_timeouts::with_ingest_timeout;
use crate::receive::endpoints::Endpoints;
use crate::receive::pending::{NotDurable, Pending};
use crate::receive::write::Writer;
use crate::store::{erase, erasures, partitions};
use crate::telemetry::outage;

/// The interval between checks of whether the database or the disk has recovered.
const PAUSE: Duration = Duration::from_millis(500);
/// Pause between two attempts to delete recorded entries from the log.
const RETRY: Duration = Duration::from_secs(30);

/// How long the log must stay empty before it is scrubbed. Under overload it runs empty many times a second, and each
/// scrub holds up appends.
const QUIET: Duration = Duration::from_millis(200);

/// The task that empties the log.
#[derive(Debug)]
pub(super) struct Drain {
    pub(super) log: Arc<dyn Log>,
    pub(super) occupancy: Arc<Occupancy>,
    pub(super) writer: Arc<Writer>,
    /// Used to look up each source's provider.
    pub(super) endpoints: Arc<Endpoints>,
    /// Notified after each append.
    pub(super) appended: Arc<Notify>,
    pub(super) batch: (usize, usize),
}

/// The result of writing one log entry to the database.
#[derive(PartialEq, Eq)]
enum EntryOutcome {
    Recorded,
    /// The database will refuse this entry every time.
    Never(String),
    NotNow,
}

impl Drain {
    /// Moves log entries into the database until the future is dropped. Interrupted work is repeated when the gateway
    /// next starts.
    pub(super) async fn run(self) {
        // Entries up to this position are already in the database but could not be deleted from the log. On a full
        // disk, even deleting fails.
        let mut after = None;
        let (most, bytes) = self.batch;
        let mut entries = most;
        // An earlier process may have stopped before it scrubbed the log.
        let mut has_remains = true;
        loop {
            match self.log.read(after, (entries, bytes)).await {
                Ok(kept) if kept.is_empty() && after.is_none() && has_remains => has_remains = !self.scrub().await,
                Ok(kept) if kept.is_empty() => after = self.rest(after).await,
                Ok(kept) => {
                    has_remains = true;
                    let done;
                    (after, done) = self.record(kept, after).await;
                    // Halve the batch size if nothing was recorded, and double it otherwise. A slow database may time
                    // out on large batches but still accept small ones.
                    entries = if done == 0 { entries / 2 } else { entries * 2 }.clamp(1, most);
                }
                Err(error) => {
                    tracing::error!(%error, "intake.read_failed");
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
    }

    /// Removes what deleted entries have left in the log's storage, unless new entries arrive first. Returns whether
    /// it did.
    async fn scrub(&self) -> bool {
        if tokio::time::timeout(QUIET, self.appended.notified()).await.is_ok() {
            return false;
        }
        match self.log.scrub().await {
            Ok(is_clean) => is_clean,
            Err(error) => {
                tracing::warn!(%error, "intake.scrub_failed: recorded requests stay readable in the intake log's file for now");
                let _ = tokio::time::timeout(RETRY, self.appended.notified()).await;
                false
            }
        }
    }

    /// Called when the log has no entries left to record. If `after` is set, the entries up to that position are
    /// recorded but not yet deleted, so this tries to delete them. If there is nothing to delete or the delete fails,
    /// it waits for new entries. Returns the position after which reading continues.
    async fn rest(&self, after: Option<Position>) -> Option<Position> {
        if let Some(through) = after
            && self.log.forget(through, Vec::new()).await.is_ok()
        {
            return None;
        }
        // If recorded entries could not be deleted from the log, wake up after `RETRY` to try again.
        let again = after.map_or(Duration::MAX, |_| RETRY);
        let _ = tokio::time::timeout(again, self.appended.notified()).await;
        after
    }

    /// Records as much of a batch as the database accepts. Returns the position after which reading continues, and the
    /// number of entries that were recorded or permanently refused.
    async fn record(&self, kept: Vec<StoredEntry>, after: Option<Position>) -> (Option<Position>, usize) {
        if let Some(first) = kept.first() {
            self.occupancy.set_oldest(first.entry.received_at);
            self.occupancy.show_age(self.writer.clock.now());
        }
        let outcomes = self.write(&kept).await;
        // Retry from the first failed entry onwards. Deduplication skips any later entries that were already recorded.
        let done = outcomes.iter().position(|outcome| matches!(outcome, EntryOutcome::NotNow)).unwrap_or(kept.len());
        if outcomes.contains(&EntryOutcome::Recorded) {
            self.occupancy.database_is_back();
        }
        let after = match done.checked_sub(1) {
            Some(last) => self.forget(&kept[..=last], outcomes, after).await,
            None => after,
        };
        if done < kept.len() {
            self.occupancy.database_is_away();
            self.wait_for_database().await;
        }
        (after, done)
    }

    /// Writes a batch of log entries to the database. This is safe even if some of them were recorded before.
    async fn write(&self, kept: &[StoredEntry]) -> Vec<EntryOutcome> {
        let arrivals: Vec<_> = kept.iter().map(|kept| self.arrival(kept)).collect();
        let ids: Vec<Uuid> = arrivals.iter().flatten().map(|arrival| arrival.id).collect();
        self.create_old_partitions(ids.iter().copied()).await;
        let mut outcomes = Vec::with_capacity(kept.len());
        let mut arrivals = arrivals.into_iter().peekable();
        // Whether an object's body is a retry depends on the body before it, so each object is in a write only once.
        while arrivals.peek().is_some() && !outcomes.contains(&EntryOutcome::NotNow) {
            let mut objects = HashSet::new();
            let mut is_first = |arrival: &Result<Arrival, String>| {
                let own_ids = || arrival.iter().flat_map(Arrival::own_ids);
                let is_first = own_ids().all(|id| !objects.contains(&id));
                objects.extend(own_ids());
                is_first
            };
            let together = std::iter::from_fn(|| arrivals.next_if(&mut is_first)).collect();
            outcomes.extend(self.write_together(together).await);
        }
        outcomes.resize_with(kept.len(), || EntryOutcome::NotNow);
        // An erasure that ran while these requests were in the log has missed them, so make erasures scan this range of
        // delivery ids again. If `rescan_erasures` fails, keep the entries in the log and retry. Deduplication prevents
        // them from being recorded twice.
        if outcomes.contains(&EntryOutcome::Recorded) && !self.rescan_erasures(&ids).await {
            for outcome in outcomes.iter_mut().filter(|outcome| **outcome == EntryOutcome::Recorded) {
                *outcome = EntryOutcome::NotNow;
            }
        }
        outcomes
    }

    fn arrival(&self, kept: &StoredEntry) -> Result<Arrival, String> {
        let provider = self.endpoints.provider(&kept.entry.source);
        let mut arrival = Arrival::from_log(kept, provider, &self.writer.data_keys)?;
        arrival.prepare(&self.writer.routing_table(), &self.writer.data_keys).map_err(|why| why.to_string())?;
        Ok(arrival)
    }

    /// Writes the arrivals as one batch, and waits for the outcome of each.
    async fn write_together(&self, arrivals: Vec<Result<Arrival, String>>) -> Vec<EntryOutcome> {
        let mut pending = Vec::with_capacity(arrivals.len());
        let mut receivers = Vec::with_capacity(arrivals.len());
        for arrival in arrivals {
            receivers.push(arrival.map(|arrival| {
                let (waiting, receiver) = Pending::new(arrival.into(), None);
                pending.push(waiting);
                receiver
            }));
        }
        self.writer.write(pending).await;
        let mut outcomes = Vec::with_capacity(receivers.len());
        for receiver in receivers {
            outcomes.push(match receiver {
                Ok(receiver) => match receiver.await.unwrap_or(Err(NotDurable::Failed)) {
                    Ok(_) => EntryOutcome::Recorded,
                    Err(NotDurable::Unstorable) => {
                        EntryOutcome::Never("the database refuses its data; the log has the error".into())
                    }
                    Err(NotDurable::Busy | NotDurable::TooSlow | NotDurable::Failed) => EntryOutcome::NotNow,
                },
                Err(why) => EntryOutcome::Never(why),
            });
        }
        outcomes
    }

    /// Makes erasure orders scan this range of ids again. An erasure may already have scanned the range while these
    /// deliveries were still in the log, and so missed them. Returns `false` if the update fails.
    async fn rescan_erasures(&self, ids: &[Uuid]) -> bool {
        let (Some(first), Some(last)) = (ids.iter().min(), ids.iter().max()) else { return true };
        let updating = query(&self.writer.pool, async |conn| erasures::rescan(conn, *first, *last).await);
        let updated = with_ingest_timeout(updating).await;
        outage::noted("late_erasures", &updated);
        updated.is_ok()
    }

    /// Whether an operator's erasure order covers an entry that the database refused. Only the source and arrival time
    /// are compared, because nothing else is known about such an entry.
    async fn is_erased(&self, Entry { source, received_at, .. }: &Entry) -> bool {
        let asked = with_ingest_timeout(async {
            erase::covers_time(&mut *single(&self.writer.pool).await?, source, partitions::first_id_at(*received_at))
                .await
        });
        asked.await.unwrap_or(false)
    }

    /// Creates partitions for entries from before yesterday. No other code creates them: maintenance creates partitions
    /// only for the next few days, and the writer only for the days around today.
    async fn create_old_partitions(&self, ids: impl Iterator<Item = Uuid>) {
        let recent = self.writer.clock.now().date_naive() - Days::new(1);
        let days: BTreeSet<_> = ids.filter_map(partitions::stamped_at).map(|at| at.date_naive()).collect();
        for day in days.into_iter().filter(|day| *day < recent) {
            outage::noted("partitions", &with_ingest_timeout(ensure_day(&self.writer.pool, day)).await);
        }
    }

    /// Deletes recorded entries from the log, and sets aside entries that the database will never accept. Returns the
    /// position after which reading continues.
    async fn forget(
        &self,
        done: &[StoredEntry],
        outcomes: Vec<EntryOutcome>,
        after: Option<Position>,
    ) -> Option<Position> {
        let mut apart = Vec::new();
        for (kept, outcome) in done.iter().zip(outcomes) {
            if let EntryOutcome::Never(why) = outcome {
                let Entry { source, received_at, .. } = &kept.entry;
                if self.is_erased(&kept.entry).await {
                    tracing::info!(
                        %source, %received_at,
                        "intake.erased: an entry that can't be recorded is deleted, because an erasure covers it"
                    );
                    continue;
                }
                tracing::error!(
                    %source, %received_at, why,
                    "intake.set_aside: an entry can't be recorded; it is retried at the next start"
                );
                apart.push(SetAside { position: kept.position, why });
            }
        }
        let (through, set_aside) = (done.last()?.position, apart.len() as u64);
        // After a failed delete, the log's file must be reopened, which may scan the whole file. So if an earlier
        // delete failed (`after` is set), postpone deleting until all entries are recorded. The exception is a batch
        // with entries that the database refused. They must be set aside now, or the postponed delete would discard
        // them.
        let forgotten = after.is_none() || set_aside > 0;
        let forgotten = forgotten
            && match self.log.forget(through, apart).await {
                Ok(()) => true,
                Err(error) => {
                    tracing::warn!(%error, "intake.forget_failed: recorded deliveries stay in the intake log for now");
                    false
                }
            };
        if !forgotten && set_aside > 0 {
            tokio::time::sleep(PAUSE).await;
            return after;
        }
        self.occupancy.set_aside(set_aside);
        self.occupancy.release(done.iter().map(|kept| &kept.entry));
        (!forgotten).then_some(through)
    }

    /// Waits until the database responds to a simple query. Polling with the real write instead would log an error on
    /// every try, throughout an outage.
    async fn wait_for_database(&self) {
        loop {
            tokio::time::sleep(PAUSE).await;
            self.occupancy.show_age(self.writer.clock.now());
            if let Ok(now) = with_ingest_timeout(query_time(&self.writer.pool)).await {
                return self.writer.clock.sync(now);
            }
        }
    }
}
