//! Moves expired days of deliveries from Postgres to the archive. One gateway at a time makes a *pass* over them. This
//! is a separate task from the other maintenance, because a day can take hours to write.
//!
//! Promise: a delivery leaves Postgres only when the archive has it with its whole history, and has it once. A pass may
//! be killed anywhere. For each day it
//!
//! 1. enters the deliveries in the day's ledger (`ledger.rs`),
//! 2. writes them and reads them back (`writing.rs`), while they can still be searched, replayed and erased,
//! 3. compares the day with the ledger, and goes back to 2 for whatever has changed or come late,
//! 4. detaches the day so that nothing can change, compares once more, and drops it (`../retention.rs`).

mod lease;
mod ledger;
pub(super) mod probing;
mod rows;
pub(super) mod unadopted;
mod writing;

use std::sync::Arc;
use std::time::Duration;

use chrono::{NaiveDate, TimeDelta};
use hookgate_base::counted;
use hookgate_base::intervals::scaled;
use hookgate_base::sealing::DataKeys;
use hookgate_base::sqlstate::is_transient_error;
use hookgate_config::RetentionClass;
use hookgate_store::database::{begin, query, single, with_timeout};
use hookgate_store::lease::Lease;
use hookgate_store::outage;
use hookgate_store::sql::config::configuration;
use hookgate_store::sql::retention::expired::Day;
use hookgate_store::sql::retention::partitions;
use hookgate_telemetry as telemetry;
use sqlx::{PgConnection, PgPool};
use tokio::sync::Notify;
use uuid::Uuid;

use crate::held_days::HeldDays;
use crate::kept_days::KeptDays;
use crate::round::Round;
use crate::{TIME_LIMIT, retention};
use hookgate_archive::{Archive, ArchiveError, catalog};
use hookgate_operations::legal_hold;
pub(super) use ledger::close;
use writing::DayWriter;

/// The name of the maintenance step that is reported as failing if the bucket is unavailable or rejects requests.
pub(super) const STEP: &str = "archive";
/// How many deliveries one statement compares with the ledger.
const COMPARE_BATCH_SIZE: i64 = 2_000;
/// How many objects one statement expires.
const EXPIRE_BATCH_SIZE: u64 = 1_000;
/// The delay before a retry if the database was unavailable or busy. The next regular round may be a minute away.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// A pass that has made no step for this long waits on a dead connection. It is given up.
const STALL_TIMEOUT: Duration = Duration::from_secs(600);

/// Makes a pass whenever `due` is notified. `archive` is `None` if this process's file has none, although one is active.
pub(super) async fn run_forever(
    pool: &PgPool,
    archive: Option<&Archive>,
    keys: &Arc<DataKeys>,
    lease_time: Duration,
    due: &Notify,
) {
    let mut kept = KeptDays::default();
    let mut held = HeldDays::new(keys);
    loop {
        due.notified().await;
        let lease = loop {
            let taken =
                with_timeout(TIME_LIMIT, lease::take(pool, lease_time, archive.is_some())).await;
            outage::record_result("archive_lease", &taken);
            match taken {
                // Whoever has the lease may be gone, as after a restart.
                Ok(None) if archive.is_some() => tokio::time::sleep(lease_time / 2).await,
                Err(error) if is_transient_error(&error) => {
                    tokio::time::sleep(scaled(RETRY_DELAY)).await;
                }
                taken => break taken.ok().flatten(),
            }
        };

        let Some(lease) = lease else { continue };
        let archive = archive.map(|archive| archive.in_pass(lease.holder));
        let mut pass = Pass {
            pool,
            archive,
            keys,
            lease: &lease,
            checked: None,
            waiting: Vec::new(),
            failure: None,
        };

        let days = tokio::select! {
            days = pass.run(&mut kept, &mut held) => days,
            // A failed renewal does no harm by itself, and the pass's own statements report the cause.
            () = lease.keep(pool, STALL_TIMEOUT, |_, _| true) => continue,
        };

        let released = loop {
            match with_timeout(
                TIME_LIMIT,
                query(pool, async |conn| lease.release(conn).await),
            )
            .await
            {
                Err(error) if is_transient_error(&error) => {
                    tokio::time::sleep(scaled(RETRY_DELAY)).await;
                }
                released => break released,
            }
        };

        // The errors of a pass that has lost its lease say nothing about the days.
        if matches!(released, Ok(false)) {
            continue;
        }

        let was_interrupted = pass.database_error(&days).is_some_and(is_transient_error);
        pass.report(&days).await;
        if was_interrupted {
            tokio::time::sleep(scaled(RETRY_DELAY)).await;
            due.notify_one();
        }
    }
}

/// One pass over the expired days.
#[derive(Debug)]
pub(super) struct Pass<'a> {
    pool: &'a PgPool,
    archive: Option<Archive>,
    keys: &'a DataKeys,
    lease: &'a Lease,
    /// The day whose objects from earlier passes this one has read back.
    checked: Option<Day>,
    /// The days that stay in Postgres because of `failure`.
    waiting: Vec<NaiveDate>,
    failure: Option<Failure>,
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(
        "no running gateway has `[archive]` in its file. Put it back, or give the archive up: `hookgate config show` \
         says how"
    )]
    NotConfigured,
    /// The bucket is unusable. This affects every day, so the pass attempts no more writes.
    #[error(transparent)]
    Bucket(ArchiveError),
    #[error(transparent)]
    Other(ArchiveError),
}

impl Pass<'_> {
    async fn run(&mut self, kept: &mut KeptDays, held: &mut HeldDays) -> sqlx::Result<()> {
        self.delete_discarded().await;
        let pool = self.pool;
        let limits = configuration::limits(&mut *single(self.pool).await?).await?;
        let days = retention::drop_days(pool, &limits.retention(), kept, held, Some(self)).await;
        self.expire().await?;
        self.delete_discarded().await;
        days
    }

    /// Deletes the objects that were replaced, have expired, or were left unfinished.
    async fn delete_discarded(&mut self) {
        let Some(archive) = &self.archive else { return };
        if let Err(error) = archive.clean_up(self.pool, chrono::Utc::now()).await {
            self.failure.get_or_insert(Failure::Other(error));
        }
    }

    /// Discards the objects that have outlived the active `archive.keep`.
    /// Transaction: one for each batch. A new legal hold waits until it has committed.
    async fn expire(&self) -> sqlx::Result<()> {
        while self.archive.is_some() {
            let mut tx = lease::begin(self.pool, self.lease).await?;
            let Some(keep) = configuration::limits(&mut tx).await?.archive_keep() else {
                break;
            };

            let keep = TimeDelta::from_std(keep).unwrap_or(TimeDelta::MAX);
            let Some(end) = partitions::now(&mut tx).await?.checked_sub_signed(keep) else {
                break;
            };
            legal_hold::block_new_holds(&mut tx).await?;
            let objects =
                catalog::expire(&mut tx, end.date_naive(), EXPIRE_BATCH_SIZE as i64).await?;
            tx.commit().await?;
            if objects > 0 {
                tracing::info!(objects, before = %end.date_naive(), "archive.expired");
            }

            if objects < EXPIRE_BATCH_SIZE {
                break;
            }
        }
        Ok(())
    }

    /// Whether the day has expired by the active retention now, which may have been raised while the pass ran.
    pub(super) async fn is_expired(&self, day: &Day) -> sqlx::Result<bool> {
        self.lease.step();
        let mut conn = single(self.pool).await?;
        let retention = configuration::limits(&mut conn).await?.retention();
        let now = partitions::now(&mut conn).await?;
        let class = RetentionClass::ALL
            .into_iter()
            .find(|class| class.as_str() == day.class);
        let end = class.and_then(|class| {
            now.checked_sub_signed(TimeDelta::from_std(retention.of(class)).ok()?)
        });
        Ok(end.is_some_and(|end| day.day < end.date_naive()))
    }

    /// Whether the archive has all of the day's deliveries as they are now. Those that it lacks wait for [`Self::write`].
    /// Transaction: one for each batch.
    pub(super) async fn has_all(&self, day: &Day) -> sqlx::Result<bool> {
        let mut tx = lease::begin(self.pool, self.lease).await?;
        if !ledger::has_deliveries(&mut tx, day).await? {
            return Ok(true);
        }
        ledger::open(&mut tx, day).await?;

        // Skip the comparison if the day is already known to be incomplete: the ledger has an unwritten delivery, or an
        // earlier pass wrote an object that this pass has not verified. Each query asks for just the first row.
        // Otherwise every pass would compare the whole day while the bucket is unavailable.
        let is_behind = !ledger::waiting(&mut tx, day, (i32::MIN, Uuid::nil()), 1)
            .await?
            .is_empty()
            || self.checked.as_ref() != Some(day)
                && !catalog::copied_before(
                    &mut tx,
                    (day.class, day.day),
                    self.lease.holder,
                    (0, 1),
                )
                .await?
                .is_empty();
        tx.commit().await?;

        // Continue after the first difference, because comparing also adds the changed deliveries to the ledger.
        let mut next = (!is_behind).then_some(Uuid::nil());
        let mut has_all = !is_behind;
        while let Some(after) = next {
            let mut tx = lease::begin(self.pool, self.lease).await?;
            let (last, waits) = ledger::compare(&mut tx, day, after, COMPARE_BATCH_SIZE).await?;
            tx.commit().await?;
            (next, has_all) = (last, has_all && !waits);
        }
        Ok(has_all)
    }

    /// Locks some deliveries of a day for which [`Self::has_all`] was true, and returns whether it still is for them.
    pub(super) async fn has(
        &self,
        tx: &mut PgConnection,
        day: &Day,
        ids: &[Uuid],
    ) -> sqlx::Result<bool> {
        self.lease.check(tx).await?;
        ledger::open(tx, day).await?;
        ledger::lock_if_written(tx, day, ids).await
    }

    /// Fails if another pass has taken over, which may have attached the day again.
    pub(super) async fn check_lease(&self, tx: &mut PgConnection) -> sqlx::Result<()> {
        self.lease.check(tx).await
    }

    /// Writes what the archive lacks of the day. Returns `false` if that failed, and keeps the cause for the report.
    pub(super) async fn write(&mut self, day: &Day) -> bool {
        if !matches!(
            self.failure,
            Some(Failure::NotConfigured | Failure::Bucket(_))
        ) {
            match self.try_to_write(day).await {
                Ok(()) => {
                    self.checked = Some(day.clone());
                    return true;
                }
                Err(failure) => self.failure = Some(failure),
            }
        }
        self.waiting.push(day.day);
        false
    }

    async fn try_to_write(&self, day: &Day) -> Result<(), Failure> {
        let archive = self.archive.as_ref().ok_or(Failure::NotConfigured)?;
        // Somebody may have switched versioning on since the start, and erased payloads would then survive.
        archive.examine().await.map_err(Failure::Bucket)?;
        let writing = DayWriter {
            pool: self.pool,
            archive,
            keys: self.keys,
            lease: self.lease,
            day,
        };
        if self.checked.as_ref() != Some(day) {
            writing.check_earlier().await.map_err(Failure::Other)?;
        }
        writing
            .write_waiting()
            .await
            .map_err(|error| match error.is_outage() {
                true => Failure::Bucket(error),
                false => Failure::Other(error),
            })
    }

    /// The database's error that ended the pass or kept a day, if there was one.
    fn database_error<'e>(&'e self, days: &'e sqlx::Result<()>) -> Option<&'e sqlx::Error> {
        match &self.failure {
            Some(
                Failure::Bucket(ArchiveError::Database(error))
                | Failure::Other(ArchiveError::Database(error)),
            ) => Some(error),
            _ => days.as_ref().err(),
        }
    }

    /// Stores the outcome, so that every process can report it.
    async fn report(self, days: &sqlx::Result<()>) {
        let mut round = Round::default();
        round.record("days", days);
        let failure = self.failure.map(|failure| match self.waiting.iter().min() {
            Some(oldest) => {
                let days = counted(self.waiting.len(), "expired day stays", "expired days stay");
                format!("{days} in Postgres, from {oldest}: {failure}")
            }
            None => format!("objects can't be deleted: {failure}"),
        });
        if let Some(error) = &failure {
            metrics::counter!(telemetry::ARCHIVE_FAILURES).increment(1);
            tracing::error!(error, "archive.failing");
        }
        round.record_failure(STEP, failure);
        round.end(self.pool).await;
    }
}

/// Notes that some of a day's deliveries are about to leave Postgres, although the day stays.
pub(super) async fn mark_day_stored(pool: &PgPool, day: &Day) -> sqlx::Result<()> {
    let mut tx = begin(pool).await?;
    catalog::mark_stored(&mut tx, (day.class, day.day)).await?;
    tx.commit().await
}
