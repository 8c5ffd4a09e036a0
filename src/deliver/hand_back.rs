//! Releases a worker's claim on unfinished jobs, so that any worker can claim them again.

use std::time::Duration;

use sqlx::PgPool;

use super::Worker;
use super::savepoints;
use crate::database::{begin, single, with_timeout};
use crate::store::steps::{Attempt, Fate, Release, Step, Waiting};
use crate::store::{ClaimTarget, JobKey, Token, jobs, lanes, workers};
use crate::telemetry::outage;

/// Whether the claim's job had begun to run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Back {
    /// The job was marked as started, but never ran, so the attempt is not counted. The duration is the delay before
    /// the job may be claimed again.
    NotStarted(Duration),
    /// The job was interrupted through no fault of its own, and may have partly run. The attempt is recorded as lost,
    /// with this text as the reason. The job's failure and rescue counts do not change.
    Interrupted(&'static str),
}

impl Back {
    /// Builds the update that releases the claim. `running` is the job that is marked as started.
    pub(super) fn step(self, target: ClaimTarget, token: Token, running: Option<JobKey>) -> Step {
        let (waiting, release, attempt) = match (self, target) {
            // If the job belongs to a lane, delay the whole lane instead of the job.
            (Self::NotStarted(wait), ClaimTarget::Lane(_)) if !wait.is_zero() => {
                (Waiting::NotStarted(Duration::ZERO), Release::After(wait), None)
            }
            (Self::NotStarted(wait), _) => (Waiting::NotStarted(wait), Release::InPlace, None),
            (Self::Interrupted(why), _) => {
                (Waiting::Interrupted, Release::InPlace, running.map(|_| Attempt::lost(why)))
            }
        };
        Step { job: running.map(|key| (key, Fate::Back(waiting))), attempt, ..Step::release(target, token, release) }
    }
}

/// Releases a claim and requeues its running job, if there is one. Returns `false` if the claim was already lost.
/// Transaction: the released claim and the requeued job commit together.
async fn hand_back(pool: &PgPool, target: ClaimTarget, token: Token, back: Back) -> sqlx::Result<bool> {
    let mut tx = begin(pool).await?;
    let running = match target {
        ClaimTarget::Job(key) => Some(key),
        ClaimTarget::Lane(lane) if !lanes::lock_held(&mut tx, &lane, token).await? => {
            return tx.rollback().await.map(|()| false);
        }
        ClaimTarget::Lane(lane) => jobs::running_in(&mut tx, &[lane]).await?.pop().map(|running| running.key),
    };
    let settled = savepoints::apply(&mut tx, &[&back.step(target, token, running)]).await?;
    tx.commit().await.map(|()| settled[0].is_some())
}

/// Tries once to release a claim. After a failure, the next [`sweep`] releases the claim.
pub(super) async fn give_back(worker: &Worker, target: ClaimTarget, token: Token, back: Back) {
    if let Err(error) = with_timeout(worker.timeout(), hand_back(&worker.pool, target, token, back)).await {
        outage::failed("hand_back", &error);
    }
}

/// Releases orphaned claims, which the database assigns to this worker although no task is running them. Crash recovery
/// ignores these claims while the worker is alive. Each release checks the claim's token, so it has no effect if the
/// claim has already ended.
pub(super) async fn sweep(worker: &Worker, pool: &PgPool) -> sqlx::Result<()> {
    const WHY: &str = "its worker lost sight of it";
    let claimed = {
        let mut conn = single(pool).await?;
        workers::held_by(&mut conn, worker.id).await?
    };
    // Check `own_claims` only after reading the database. A claim is added to `own_claims` before it commits. So any
    // new claim that the query saw is already there, and does not look orphaned.
    for (target, n) in claimed.into_iter().filter(|(target, n)| !worker.own_claims.contains(*n, *target)) {
        let token = Token { worker: worker.id, n };
        if hand_back(pool, target, token, Back::Interrupted(WHY)).await? {
            tracing::warn!(claim = n, "claim.stray: handed back");
            worker.wake.notify();
        }
    }
    Ok(())
}
