//! Moves objects from the bucket into the database, in the order of their names. Every gateway does this.
//!
//! An object is deleted only after its entries are committed or set aside. Gateways take turns by an advisory lock, but
//! only to save work: two that record the same objects in the same order get the same result. Each
//! notes in the database what it has recorded, so that the others need not wait for `sweeper.rs`.

use std::sync::Arc;
use std::time::Duration;

use hookgate_store::database::{begin, with_timeout};
use hookgate_store::outage;
use sqlx::{PgPool, Postgres, Transaction};
use tokio::time::Instant;

use super::name::Name;
use super::object::Unreadable;
use super::prefetch::Prefetcher;
use super::settle::{Interruption, Settler};
use super::state::BucketLog;
use super::store::Fetched;
use crate::database::timeouts::ingest_query;
use crate::intake::log::StoredEntry;
use crate::sql::intake;

/// The pause after the bucket failed, or after an object was left to others.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// A turn takes no further objects after this time.
const TURN_DURATION: Duration = Duration::from_secs(1);
/// How often a gateway asks how far another has come, and about how many objects.
const PROGRESS_POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_POLLED_OBJECTS: usize = 1000;
/// How long a gateway can keep the others from draining, if it freezes or loses its network during its turn.
const LOCK_IDLE_TIMEOUT: Duration = Duration::from_secs(3);
/// The time limit for taking or returning the lock.
const LOCK_QUERY_TIMEOUT: Duration = Duration::from_millis(500);
/// With no more objects due than this, each gateway reads them before it asks for a turn. Requests wait for these last
/// ones, and the gateway that has them first should record them.
const SMALL_BACKLOG: usize = 32;
/// How long an object that this gateway can't record holds up the log, so that a gateway with another key, release or
/// file can record it in its place. Nothing tells such an object from a forged one, so the wait must end.
const GRACE_PERIOD: Duration = Duration::from_secs(10);

/// The task that empties the log.
#[derive(Debug)]
pub(super) struct Drain {
    log: Arc<BucketLog>,
    settler: Settler,
    /// The pool for the lock's session. It is not the writer's, since the lock is held while writes wait for theirs.
    locks: PgPool,
    prefetcher: Prefetcher,
    grace_period: GracePeriod,
}

/// How a try to take a turn ended.
#[derive(Debug)]
enum Turn {
    Taken,
    HeldByOther,
    NothingDue,
}

impl Drain {
    pub(super) fn new(log: Arc<BucketLog>, settler: Settler, locks: PgPool) -> Self {
        Self {
            prefetcher: Prefetcher::new(Arc::clone(&log)),
            log,
            settler,
            locks,
            grace_period: GracePeriod::default(),
        }
    }

    /// Drains until the future is dropped. Any gateway repeats interrupted work.
    pub(super) async fn run(mut self) {
        let mut is_failing = false;
        loop {
            let was_away = self.log.is_database_unavailable();
            if was_away {
                self.settler.transfer.wait_for_database(|| ()).await;
                self.grace_period = GracePeriod::default();
            }

            let turn = self.take_turn().await;
            // With nothing to record, or another gateway at work, an answer from the database has to do.
            if was_away && !matches!(turn, Err(Interruption::Database)) {
                self.log.set_database_unavailable(false);
            }

            let fault = match &turn {
                Err(Interruption::Bucket(fault)) if !fault.is_outage() => Some(fault.to_string()),
                _ => None,
            };
            if fault.is_some() || is_failing {
                self.log.update(|known| known.read_fault = fault);
            }

            if turn.is_err() {
                self.prefetcher.clear();
            }
            let was_failing = std::mem::replace(
                &mut is_failing,
                matches!(turn, Err(Interruption::Bucket(_))),
            );
            match turn {
                Ok(Turn::Taken) => self.log.wake_lister.notify_one(),
                Ok(Turn::HeldByOther) => tokio::time::sleep(PROGRESS_POLL_INTERVAL).await,
                Ok(Turn::NothingDue) => self.log.wake_drain.notified().await,
                Err(Interruption::Database) => self.log.set_database_unavailable(true),
                Err(Interruption::Bucket(error)) if !was_failing => {
                    tracing::error!(%error, "intake.read_failed: the intake log can't be emptied; retrying");
                }
                Err(Interruption::Bucket(_) | Interruption::LeftToOthers) => {
                    tokio::time::sleep(RETRY_DELAY).await
                }
            }
        }
    }

    /// Learns what other gateways have recorded, and records the next objects unless one of them is at work.
    async fn take_turn(&mut self) -> Result<Turn, Interruption> {
        let due: Vec<_> = self.log.read(|known| {
            known
                .backlog
                .due()
                .take(MAX_POLLED_OBJECTS)
                .map(|(name, _)| name)
                .collect()
        });
        if due.is_empty() || !self.log.store.bucket.is_own() {
            self.prefetcher.clear();
            return Ok(Turn::NothingDue);
        }

        if self.are_few_due() {
            self.prefetcher.wait_for_first().await;
        }
        let lock = match with_timeout(LOCK_QUERY_TIMEOUT, lock(&self.locks, &due)).await {
            Ok((lock, recorded)) => {
                self.log
                    .update(|known| known.backlog.recorded(&recorded, Instant::now()));
                let Some(lock) = lock else {
                    return Ok(Turn::HeldByOther);
                };
                Some(lock)
            }
            // If the database is away, recording will tell.
            Err(_) => None,
        };

        let recorded = self.record().await;
        if let Some(lock) = lock {
            // If this fails, the session has ended or is closed now, and the lock with it.
            let _ = with_timeout(LOCK_QUERY_TIMEOUT, lock.rollback()).await;
        }
        recorded.map(|()| Turn::Taken)
    }

    fn are_few_due(&self) -> bool {
        self.log
            .read(|known| known.backlog.due().nth(SMALL_BACKLOG).is_none())
    }

    /// Records objects in groups, as they are read.
    async fn record(&mut self) -> Result<(), Interruption> {
        let end = Instant::now() + TURN_DURATION;
        while Instant::now() < end {
            if !self.are_few_due() {
                self.prefetcher.wait_for_first().await;
            }
            let group = self.prefetcher.take()?;
            if group.is_empty() {
                break;
            }
            self.record_group(group).await?;
        }
        Ok(())
    }

    async fn record_group(&mut self, group: Vec<(Name, Fetched)>) -> Result<(), Interruption> {
        let mut readable = Vec::new();
        let mut gone = Vec::new();
        let mut end = Ok(());
        for (name, fetched) in group {
            if self.is_for_others(name, &fetched).await? {
                end = Err(Interruption::LeftToOthers);
                break;
            }

            match fetched {
                Fetched::Gone => gone.push(name),
                Fetched::Entries(entries) => readable.push((name, entries)),
                Fetched::Unreadable(why, bytes) => {
                    let object = why.reason().place(name);
                    self.log
                        .store
                        .relocate(name.waiting(), &object, bytes)
                        .await?;
                    tracing::error!(object, %why, "intake.set_aside: an object in the bucket can't be read");
                    self.log.wake_maintenance.notify_one();
                    gone.push(name);
                }
            }
        }

        let settled = self.settler.settle(readable).await;
        // An object that was set aside under its own name may be put back, and must then be recorded.
        let (moved, recorded): (Vec<_>, Vec<_>) = settled
            .objects
            .iter()
            .copied()
            .partition(|name| settled.set_aside.contains(name));
        self.log.update(|known| {
            known.backlog.gone(&gone);
            known.backlog.recorded(&recorded, Instant::now());
            known.pending_deletes.delete_from(&recorded, Instant::now());
        });
        self.log.wake_sweeper.notify_one();

        // If the database has just failed, this would only wait for it again.
        if !recorded.is_empty() && !matches!(settled.end, Err(Interruption::Database)) {
            let pool = &self.settler.transfer.writer.pool;
            let names = texts(&recorded);
            let noted =
                ingest_query(pool, async |conn| intake::mark_recorded(conn, &names).await).await;
            outage::record_result("intake_recorded", &noted);
        }

        if !moved.is_empty() {
            let places: Vec<_> = moved.iter().map(|name| name.waiting()).collect();
            self.log.store.delete(&places).await?;
            self.log.update(|known| known.backlog.gone(&moved));
        }
        settled.end.and(end)
    }

    /// Whether to leave an object to other gateways for now, because one of them may be able to record it.
    async fn is_for_others(&mut self, name: Name, fetched: &Fetched) -> Result<bool, Interruption> {
        let is_unrecordable_here = match fetched {
            _ if self.grace_period.is_over(name) => false,
            Fetched::Gone | Fetched::Unreadable(Unreadable::Damaged, _) => false,
            Fetched::Unreadable(Unreadable::UnknownKey(_) | Unreadable::UnknownFormat(_), _) => {
                true
            }
            Fetched::Entries(entries) => !self.knows_sources(entries).await?,
        };
        let newest = || {
            self.log
                .read(|known| known.backlog.due().last())
                .map_or(name, |(newest, _)| newest)
        };
        Ok(is_unrecordable_here && self.grace_period.waits_for(name, newest(), Instant::now()))
    }

    /// Whether the database knows the entries' sources. A gateway that started during the outage may not have declared
    /// its own yet.
    async fn knows_sources(&self, entries: &[StoredEntry]) -> Result<bool, Interruption> {
        let writer = &self.settler.transfer.writer;
        let knows = || {
            let table = writer.routing_table();
            entries
                .iter()
                .all(|kept| table.declared(&kept.entry.source).is_some())
        };
        if !knows() {
            writer
                .reload_routing_table()
                .await
                .map_err(|_| Interruption::Database)?;
        }
        Ok(knows())
    }
}

/// Takes the turn to drain, which lasts as long as the returned transaction. That is `None` if another gateway has the
/// turn. Also returns which of `due` are recorded already.
async fn lock(
    pool: &PgPool,
    due: &[Name],
) -> sqlx::Result<(Option<Transaction<'static, Postgres>>, Vec<Name>)> {
    let mut tx = begin(pool).await?;
    let is_ours = intake::try_lock(&mut tx, LOCK_IDLE_TIMEOUT).await?;
    let recorded = intake::recorded_among(&mut tx, &texts(due)).await?;
    let recorded = recorded
        .iter()
        .filter_map(|name| Name::parse(name))
        .collect();
    if is_ours {
        return Ok((Some(tx), recorded));
    }
    tx.rollback().await.map(|()| (None, recorded))
}

fn texts(names: &[Name]) -> Vec<String> {
    names.iter().map(Name::to_string).collect()
}

/// Decides how long to wait for other gateways to record what this one can't.
#[derive(Debug, Default)]
struct GracePeriod {
    /// The object that holds up the log, and since when.
    waiting: Option<(Name, Instant)>,
    /// Objects up to this name get no grace period. They were already due when another object's period expired, and
    /// waiting again for each of them would block the log for too long.
    over_through: Option<Name>,
}

impl GracePeriod {
    fn is_over(&self, name: Name) -> bool {
        Some(name) <= self.over_through
    }

    /// Whether to wait longer for `name`. `newest` is the last object that is due.
    fn waits_for(&mut self, name: Name, newest: Name, now: Instant) -> bool {
        let since = self
            .waiting
            .filter(|(waiting, _)| *waiting == name)
            .map_or(now, |(_, since)| since);
        self.waiting = Some((name, since));
        if since + GRACE_PERIOD <= now {
            self.over_through = Some(newest.max(name));
        }
        !self.is_over(name)
    }
}

#[cfg(test)]
mod tests {
    use chrono::DateTime;

    use super::*;

    #[test]
    fn grace_period_restarts_on_progress_and_expires_for_all_due_objects_at_once() {
        let name = |counter| Name::new(DateTime::default(), 1, counter, 1);
        let (mut grace_period, zero) = (GracePeriod::default(), Instant::now());
        assert!(grace_period.waits_for(name(1), name(5), zero));
        assert!(
            grace_period.waits_for(name(2), name(5), zero + GRACE_PERIOD),
            "another gateway took the first"
        );
        assert!(!grace_period.waits_for(name(2), name(5), zero + 2 * GRACE_PERIOD));
        assert_eq!(
            [5, 6].map(|counter| grace_period.is_over(name(counter))),
            [true, false]
        );
    }
}
