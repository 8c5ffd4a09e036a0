//! Moves requests from a local log into the database, in order, as soon as the database accepts writes.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hookgate_base::intervals::scaled;
use hookgate_store::database::query;
use hookgate_store::sql::requests::missing;
use hookgate_store::sql::retention::{erase, partitions};
use tokio::sync::Notify;

use super::counts::Counts;
use super::local::Local;
use super::log::{LogEntry, Position, SetAside, StoredEntry};
use super::transfer::{EntryOutcome, Transfer, TransferLimit};
use crate::arrival::Arrival;
use crate::database::timeouts::with_ingest_timeout;
use crate::ownership::{Location, Ownership};

/// The interval between checks of whether the disk has recovered.
const DISK_RETRY_DELAY: Duration = Duration::from_millis(500);
/// Pause between two attempts to delete recorded entries from the log.
const DELETE_RETRY_DELAY: Duration = Duration::from_secs(30);

/// How long the log must stay empty before it is scrubbed. Under overload it runs empty many times a second, and each
/// scrub holds up appends.
const IDLE_BEFORE_SCRUB: Duration = Duration::from_millis(200);

/// Where a local log is, and whose.
#[derive(Debug, Clone)]
pub struct Folder {
    pub path: PathBuf,
    pub ownership: Arc<Ownership>,
}

/// The task that empties the log.
#[derive(Debug)]
pub(super) struct Drain {
    pub(super) log: Local,
    pub(super) counts: Arc<Counts>,
    pub(super) transfer: Transfer,
    /// Notified after each append.
    pub(super) appended: Arc<Notify>,
    pub(super) batch: (usize, usize),
    pub(super) folder: Folder,
}

impl Drain {
    /// Checks and renews the record of which database owns the folder, until the future is dropped.
    pub(super) async fn keep_ownership(&self) {
        let Folder { path, ownership } = &self.folder;
        let is_empty = || {
            let status = self.counts.status();
            status.deliveries + status.set_aside == 0
        };
        ownership
            .keep(Location::Folder(path.clone()), is_empty)
            .await;
    }

    /// Moves log entries into the database until the future is dropped. The next run repeats interrupted work.
    pub(super) async fn drain(&self) {
        if !self.transfer.writer.startup.completed().await {
            return;
        }
        self.folder.ownership.owned().await;

        // Entries up to this position are already in the database but could not be deleted from the log. On a full
        // disk, even deleting fails.
        let mut after = None;
        let mut limit = TransferLimit::new(self.batch);

        // An earlier process may have stopped before it scrubbed the log.
        let mut needs_scrub = true;
        loop {
            match self.log.read(after, limit.now()).await {
                Ok(stored) if stored.is_empty() && after.is_none() && needs_scrub => {
                    needs_scrub = !self.scrub().await
                }
                Ok(stored) if stored.is_empty() => after = self.wait_for_entries(after).await,
                Ok(stored) => {
                    needs_scrub = true;
                    let tried = stored.len();
                    let done;
                    (after, done) = self.record(stored, after).await;
                    limit.adapt(tried, done);
                }
                Err(error) => {
                    tracing::error!(%error, "intake.read_failed");
                    tokio::time::sleep(DISK_RETRY_DELAY).await;
                }
            }
        }
    }

    /// Removes what deleted entries have left in the log's storage, unless new entries arrive first. Returns whether
    /// it did.
    async fn scrub(&self) -> bool {
        if tokio::time::timeout(IDLE_BEFORE_SCRUB, self.appended.notified())
            .await
            .is_ok()
        {
            return false;
        }
        match self.log.scrub().await {
            Ok(is_clean) => is_clean,
            Err(error) => {
                tracing::warn!(%error, "intake.scrub_failed: recorded requests stay readable in the intake log's file for now");
                let _ = tokio::time::timeout(scaled(DELETE_RETRY_DELAY), self.appended.notified())
                    .await;
                false
            }
        }
    }

    /// Called when the log has no entries left to record. If `after` is set, the entries up to that position are
    /// recorded but not yet deleted, so this tries to delete them. If there is nothing to delete or the delete fails,
    /// it waits for new entries. Returns the position after which reading continues.
    async fn wait_for_entries(&self, after: Option<Position>) -> Option<Position> {
        if let Some(through) = after
            && self.log.forget(through, Vec::new()).await.is_ok()
        {
            return None;
        }
        // If recorded entries could not be deleted from the log, wake up after `DELETE_RETRY_DELAY` to try again.
        let again = after.map_or(Duration::MAX, |_| scaled(DELETE_RETRY_DELAY));
        let _ = tokio::time::timeout(again, self.appended.notified()).await;
        after
    }

    /// Records as much of a batch as the database accepts. Returns the position after which reading continues, and the
    /// number of entries that were recorded or permanently refused.
    async fn record(
        &self,
        stored: Vec<StoredEntry>,
        after: Option<Position>,
    ) -> (Option<Position>, usize) {
        if let Some(first) = stored.first() {
            self.counts.set_oldest(first.entry.received_at);
            self.counts
                .update_age_gauge(self.transfer.writer.clock.now());
        }

        let outcomes = self.transfer.write(&stored).await;
        // Retry from the first failed entry onwards. Deduplication skips any later entries that were already recorded.
        let done = outcomes
            .iter()
            .position(|outcome| matches!(outcome, EntryOutcome::RetryLater))
            .unwrap_or(stored.len());
        if outcomes.contains(&EntryOutcome::Recorded) {
            self.counts.mark_database_available();
        }

        let after = match done.checked_sub(1) {
            Some(last) => self.forget(&stored[..=last], outcomes, after).await,
            None => after,
        };
        if done < stored.len() {
            self.counts.mark_database_unavailable();
            self.transfer
                .wait_for_database(|| {
                    self.counts
                        .update_age_gauge(self.transfer.writer.clock.now())
                })
                .await;
        }
        (after, done)
    }

    /// Whether an operator's erasure order covers an entry that the database refused. Only the source and arrival time
    /// are compared, because nothing else may be known about such an entry. If so, keeps repair from bringing it back.
    async fn is_erased(&self, stored: &StoredEntry) -> bool {
        let LogEntry {
            source,
            received_at,
            ..
        } = &stored.entry;
        let writer = &self.transfer.writer;
        let asking = query(&writer.pool, async |conn| {
            let is_covered =
                erase::covers_time(conn, source, partitions::first_id_at(*received_at)).await?;
            if is_covered {
                let request = Arrival::describe(
                    stored,
                    self.transfer.sources.provider(source),
                    &writer.data_keys,
                    None,
                );
                missing::record_erased_request(conn, &request).await?;
            }
            Ok(is_covered)
        });
        with_ingest_timeout(asking).await.unwrap_or(false)
    }

    /// Deletes recorded entries from the log, and sets aside entries that the database will never accept. Returns the
    /// position after which reading continues.
    async fn forget(
        &self,
        done: &[StoredEntry],
        outcomes: Vec<EntryOutcome>,
        after: Option<Position>,
    ) -> Option<Position> {
        let mut unrecordable = Vec::new();
        for (stored, outcome) in done.iter().zip(outcomes) {
            if let EntryOutcome::Unrecordable(why) = outcome {
                let LogEntry {
                    source,
                    received_at,
                    ..
                } = &stored.entry;
                if self.is_erased(stored).await {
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
                unrecordable.push(SetAside {
                    position: stored.position,
                    why,
                });
            }
        }

        let through = done.last()?.position;
        let set_aside = unrecordable.len() as u64;
        // After a failed delete, the log's file must be reopened, which may scan the whole file. So if an earlier
        // delete failed (`after` is set), postpone deleting until all entries are recorded. The exception is a batch
        // with entries that the database refused. They must be set aside now, or the postponed delete would discard
        // them.
        let forgotten = after.is_none() || set_aside > 0;
        let forgotten = forgotten
            && match self.log.forget(through, unrecordable).await {
                Ok(()) => true,
                Err(error) => {
                    tracing::warn!(%error, "intake.forget_failed: recorded deliveries stay in the intake log for now");
                    false
                }
            };
        if !forgotten && set_aside > 0 {
            tokio::time::sleep(DISK_RETRY_DELAY).await;
            return after;
        }
        self.counts.set_aside(set_aside);
        self.counts.release(done.iter().map(|stored| &stored.entry));
        (!forgotten).then_some(through)
    }
}
