//! Crash recovery (rescue): revokes the claims of workers whose heartbeats have stopped, and requeues their jobs.
//!
//! Any gateway may do this. Crash recovery locks the claimed row and clears its token. Storing a result requires that
//! token, so a worker that resumes later can't store one. If the worker is storing a result at that moment, the row is
//! locked and crash recovery skips it.

use std::time::Duration;

use chrono::{DateTime, Utc};
use hookgate_store::database::{
    begin, engine_session_names, query, single, with_timeout, without_rows,
};
use hookgate_store::job::{self, LaneTransition, Transition};
use hookgate_store::outage;
use hookgate_store::sql::effects::compensations;
use hookgate_store::sql::job_updates::{AttemptRow, JobUpdate};
use hookgate_store::sql::queue::jobs::{self, Lost};
use hookgate_store::sql::queue::{attempts, lane_batches, lanes, workers};
use hookgate_store::sql::retention::partitions;
use hookgate_store::sql::system::session;
use hookgate_store::sql::{ClaimTarget, JobKey, LaneKey, Token};
use hookgate_telemetry as telemetry;
use sqlx::{Connection, PgConnection, PgPool, Postgres, Transaction};
use uuid::Uuid;

use crate::attempt::savepoints;
use crate::recovery::cut_off;
use crate::{MAX_IDLE_IN_TRANSACTION, query_timeout};

/// The maximum number of lanes, and separately of single jobs, that one transaction recovers.
const BATCH_SIZE: i64 = 100;

/// Tracks when this process was able to reach the database. The times come from the database's clock, which keeps
/// running while this process is suspended.
#[derive(Debug, Default)]
pub struct Contact {
    first: Option<DateTime<Utc>>,
    last: Option<DateTime<Utc>>,
    regained: Option<DateTime<Utc>>,
    /// Whether the process began without the database, so that its first contact is one regained.
    began_cut_off: bool,
}

impl Contact {
    pub fn new(began_cut_off: bool) -> Self {
        Self {
            began_cut_off,
            ..Self::default()
        }
    }

    /// Records that the database responded at the time `now`, and had nothing to recover.
    pub fn record(&mut self, now: DateTime<Utc>, lease: Duration) {
        self.may_presume_crash(now, lease);
    }

    /// Whether pull workers' expired leases may be revoked. After this process starts, there is a grace period of
    /// `lease`, because pull workers could not report results while no gateway was running.
    fn may_end_leases(&mut self, now: DateTime<Utc>, lease: Duration) -> bool {
        let first = *self.first.get_or_insert(now);
        (now - first)
            .to_std()
            .ok()
            .is_none_or(|since| since > lease)
    }

    /// Records that the database responded, and returns whether workers without heartbeats may be treated as dead.
    /// After this process regains contact, there is a grace period of `lease`. Other workers may have been disconnected
    /// or suspended too, and may still have results to store.
    fn may_presume_crash(&mut self, now: DateTime<Utc>, lease: Duration) -> bool {
        // `since` returns the time elapsed since `then`, or `None` if the clock was set back to before `then`. `None`
        // counts as "no outage" below, so that recovery need not wait for the clock to catch up.
        let since = |then: Option<DateTime<Utc>>| then.and_then(|then| (now - then).to_std().ok());
        // This function is normally called four times per lease period. A much longer gap since the last call means
        // that this process lost contact with the database.
        let was_silent = since(self.last).is_some_and(|silence| silence > lease.mul_f64(0.6));
        if was_silent || std::mem::take(&mut self.began_cut_off) {
            self.regained = Some(now);
        }
        self.last = Some(now);
        since(self.regained).is_none_or(|since| since > lease)
    }
}

/// Runs one round of crash recovery. Returns the number of revoked claims.
pub async fn rescue(
    pool: &PgPool,
    lease: Duration,
    rescues: u32,
    contact: &mut Contact,
) -> sqlx::Result<usize> {
    let search = async {
        let mut conn = single(pool).await?;
        workers::delete_expired_leases(&mut conn).await?;
        let now = partitions::now(&mut conn).await?;
        let silent = workers::expired(&mut conn, lease, contact.may_end_leases(now, lease)).await?;
        conn.done().await?;
        Ok::<_, sqlx::Error>((now, silent))
    };
    let (now, silent) = with_timeout(query_timeout(lease), search).await?;
    if let Err(error) = with_timeout(query_timeout(lease), free_locks(pool)).await {
        outage::record_failure("rescue", &error);
    }

    if !contact.may_presume_crash(now, lease) {
        return Ok(0);
    }
    let mut taken = 0;
    for worker in silent {
        // If recovery fails for one worker, continue with the next.
        match rescue_all_from(pool, worker, lease, rescues).await {
            Ok(now) => taken += now,
            Err(error) => outage::record_failure("rescue", &error),
        }
    }
    if taken > 0 {
        metrics::counter!(telemetry::RESCUED).increment(taken as u64);
        tracing::warn!(
            claims = taken,
            "worker.rescued: claims of silent workers were taken back"
        );
    }
    Ok(taken)
}

/// Ends the database sessions of workers that froze while Postgres was sending them a large query result. Such a
/// session keeps its locks on lanes and jobs. Recovery would skip the locked rows for ever, and new webhooks for those
/// lanes could not be recorded.
async fn free_locks(pool: &PgPool) -> sqlx::Result<()> {
    let sessions = session::end_blocked(
        &mut *single(pool).await?,
        &engine_session_names(),
        MAX_IDLE_IN_TRANSACTION,
    )
    .await?;
    if sessions > 0 {
        tracing::warn!(
            sessions,
            "worker.frozen: database sessions that held locks but read no results were ended"
        );
    }
    Ok(())
}

async fn rescue_all_from(
    pool: &PgPool,
    worker: Uuid,
    lease: Duration,
    rescues: u32,
) -> sqlx::Result<usize> {
    let mut taken = 0;
    loop {
        let now = with_timeout(
            query_timeout(lease),
            rescue_from(pool, worker, lease, rescues),
        )
        .await?;
        if now == 0 {
            break;
        }
        taken += now;
    }

    let removed = query(pool, async |conn| {
        workers::remove_expired(conn, worker, lease).await
    });
    with_timeout(query_timeout(lease), removed).await?;
    Ok(taken)
}

/// Transaction: the revoked claims, the requeued jobs and the attempt records commit together. If Postgres refuses the
/// batch, each claim is retried under its own savepoint, so that one bad row does not block the others.
async fn rescue_from(
    pool: &PgPool,
    worker: Uuid,
    lease: Duration,
    rescues: u32,
) -> sqlx::Result<usize> {
    let mut tx = begin(pool).await?;
    let updates = revocations(&mut tx, worker, rescues).await?;
    // The worker may have resumed and made new claims, so check its lease again now that the claims are locked. A
    // worker always sends a heartbeat before it claims, so a resumed worker has a valid lease. Without this check, each
    // round could revoke a live worker's claims. Each time would count as a crash against the running jobs, until
    // healthy jobs were marked dead as `poison`.
    if updates.is_empty() || workers::has_valid_lease(&mut tx, worker, lease).await? {
        return tx.rollback().await.map(|()| 0);
    }

    let mut savepoint = tx.begin().await?;
    let all = requeue(&mut savepoint, &updates.iter().collect::<Vec<_>>()).await;
    let mut taken = updates.len();
    if !commit_unless_refused(savepoint, all).await? {
        taken = 0;
        for update in &updates {
            let mut savepoint = tx.begin().await?;
            let moved = requeue(&mut savepoint, &[update]).await;
            taken += usize::from(commit_unless_refused(savepoint, moved).await?);
        }
    }
    tx.commit().await?;
    Ok(taken)
}

/// Applies these updates, and publishes the compensations of the jobs that they mark dead. Returns how many applied.
pub(crate) async fn requeue(
    savepoint: &mut PgConnection,
    updates: &[&JobUpdate],
) -> sqlx::Result<usize> {
    let applied = savepoints::apply(&mut *savepoint, updates)
        .await?
        .iter()
        .flatten()
        .count();
    let jobs = updates.iter().filter_map(|update| update.job);
    let dead: Vec<JobKey> = jobs
        .filter(|(_, to)| matches!(to, Transition::Dead(_)))
        .map(|(key, _)| key)
        .collect();
    if !dead.is_empty() {
        compensations::publish(savepoint, &dead).await?;
    }
    Ok(applied)
}

/// Commits the savepoint, or rolls it back if `moved` shows that Postgres refused the update. Returns whether the
/// savepoint was committed.
async fn commit_unless_refused<T>(
    savepoint: Transaction<'_, Postgres>,
    moved: sqlx::Result<T>,
) -> sqlx::Result<bool> {
    match moved {
        Ok(_) => savepoint.commit().await.map(|()| true),
        Err(error) if error.as_database_error().is_some() => {
            tracing::error!(error = without_rows(&error), "claim.not_rescued");
            savepoint.rollback().await.map(|()| false)
        }
        Err(error) => Err(error),
    }
}

/// Locks this worker's claims, and returns the updates that revoke them.
async fn revocations(
    tx: &mut PgConnection,
    worker: Uuid,
    rescues: u32,
) -> sqlx::Result<Vec<JobUpdate>> {
    let orphans = lanes::lock_orphans(&mut *tx, worker, BATCH_SIZE).await?;
    let keys: Vec<LaneKey> = orphans.iter().map(|orphan| orphan.lane).collect();
    let running = if keys.is_empty() {
        Vec::new()
    } else {
        jobs::running_in(&mut *tx, &keys).await?
    };
    let singles = jobs::lock_orphans(&mut *tx, worker, BATCH_SIZE).await?;

    // `rescues` limits the crashes of all other jobs. This process may not know the forwards' `attempts`.
    let forwarded: Vec<JobKey> = running
        .iter()
        .chain(&singles)
        .filter(|one| one.forwarded)
        .map(|one| one.key)
        .collect();
    let endless = attempts::cut_off_too_often(
        &mut *tx,
        &forwarded,
        worker,
        job::max_interruptions(u32::MAX, rescues),
    )
    .await?;
    let lanes = orphans.iter().map(|orphan| {
        let lost = running.iter().find(|lost| lost.lane == Some(orphan.lane));
        let token = Token {
            worker,
            n: orphan.claim,
        };

        let mut update = rescued(
            ClaimTarget::Lane(orphan.lane),
            token,
            lost,
            rescues,
            orphan.halts,
        );
        if lost.is_some_and(|lost| endless.contains(&lost.key)) {
            cut_off::give_up(&mut update, orphan.halts);
        }
        update
    });

    let mut updates: Vec<JobUpdate> = lanes.collect();
    for lost in singles {
        // A job in a lane batch (`store/sql/queue/lane_batches.rs`) has a claim besides its lane's, and is requeued only once.
        if let Some(n) = lost
            .claim
            .filter(|_| running.iter().all(|first| first.key != lost.key))
        {
            let mut update = rescued(
                ClaimTarget::Job(lost.key),
                Token { worker, n },
                Some(&lost),
                rescues,
                false,
            );

            // A job leaves its lane only while that is locked.
            if endless.contains(&lost.key) && lost.lane.is_none_or(|lane| keys.contains(&lane)) {
                if let Some(lane) = &lost.lane {
                    lane_batches::leave(&mut *tx, lane, &[lost.key], true).await?;
                }
                cut_off::give_up(&mut update, false);
            }
            updates.push(update);
        }
    }
    Ok(updates)
}

/// Builds the update that revokes a dead worker's claim. `lost` is the job that was running. If `halts` is set and that
/// job is marked dead, its lane halts.
fn rescued(
    target: ClaimTarget,
    token: Token,
    lost: Option<&Lost>,
    rescues: u32,
    halts: bool,
) -> JobUpdate {
    const TEXT: &str = "its worker fell silent";
    let Some(lost) = lost else {
        return JobUpdate::unclaim(target, token, LaneTransition::KeepsPosition);
    };

    // A forward runs only hookgate's own code, so its job is not blamed for the worker's crash.
    let transition = if lost.forwarded {
        Transition::Interrupted
    } else {
        job::decide_rescue(lost.rescues.unsigned_abs(), rescues)
    };
    let is_dead = matches!(transition, Transition::Dead(_));
    let lane = if halts && is_dead {
        LaneTransition::Halts
    } else {
        LaneTransition::KeepsPosition
    };
    JobUpdate {
        job: Some((lost.key, transition)),
        dead_error: is_dead.then(|| TEXT.to_owned()),
        attempt: Some(AttemptRow::lost(TEXT)),
        ..JobUpdate::unclaim(target, token, lane)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crash_detection_waits_one_lease_after_a_startup_that_waited_for_the_database() {
        let mut contact = Contact::new(true);
        let blames_at = |seconds: i64| {
            let now = DateTime::from_timestamp(1_000_000 + seconds, 0).expect("a time");
            contact.may_presume_crash(now, Duration::from_secs(20))
        };
        assert_eq!([0, 10, 20, 25].map(blames_at), [false, false, false, true]);
    }

    #[test]
    fn leases_expire_only_after_one_lease_of_database_contact() {
        let mut contact = Contact::default();
        let mut ends_at = |seconds: i64| {
            let now = DateTime::from_timestamp(1_000_000 + seconds, 0).expect("a time");
            contact.may_end_leases(now, Duration::from_secs(20))
        };
        assert_eq!(
            [0, 10, 20, 21, 100].map(&mut ends_at),
            [false, false, false, true, true]
        );
    }

    #[test]
    fn workers_are_not_presumed_crashed_after_the_rescuers_own_outage() {
        let mut contact = Contact::default();
        let mut blames_at = |seconds: i64| {
            let now = DateTime::from_timestamp(1_000_000 + seconds, 0).expect("a time");
            contact.may_presume_crash(now, Duration::from_secs(20))
        };
        assert!(
            blames_at(0),
            "whoever looks for the first time had no outage"
        );
        assert!(blames_at(10), "a moment keeps nobody from speaking");
        for (seconds, blames) in [(30, false), (40, false), (50, false), (51, true)] {
            assert_eq!(blames_at(seconds), blames, "{seconds}");
        }
        assert!(!blames_at(100));
        assert!(blames_at(-3600), "a clock that was set back");
    }
}
