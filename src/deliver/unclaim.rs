//! Ends a worker's claim on unfinished jobs, so that any worker can claim them again.

use std::collections::HashSet;
use std::time::Duration;

use sqlx::PgPool;

use super::{Worker, savepoints};
use crate::database::{begin, single, with_timeout};
use crate::job::{LaneTransition, Transition};
use crate::store::job_updates::{AttemptRow, JobUpdate};
use crate::store::{ClaimTarget, JobKey, Token, jobs, lanes, stretches, workers};
use crate::telemetry::outage;

const STOPPED: &str = "its worker stopped before it ended";

/// Why a claim ends without a result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum UnclaimReason {
    /// The job was marked as started, but never ran. It may be claimed again after this delay.
    NotStarted(Duration),
    /// The job may have partly run. The attempt is recorded as lost, with this text.
    Interrupted(&'static str),
}

impl UnclaimReason {
    /// Builds the update that ends the claim. `running` is the job that is marked as started.
    pub(super) fn update(self, target: ClaimTarget, token: Token, running: Option<JobKey>) -> JobUpdate {
        let (transition, lane, attempt) = match (self, target) {
            // If the job belongs to a lane, delay the whole lane instead of the job.
            (Self::NotStarted(wait), ClaimTarget::Lane(_)) if !wait.is_zero() => {
                (Transition::NotStarted { wait: Duration::ZERO }, LaneTransition::Waits(wait), None)
            }
            (Self::NotStarted(wait), _) => (Transition::NotStarted { wait }, LaneTransition::KeepsPosition, None),
            (Self::Interrupted(why), _) => {
                (Transition::Interrupted, LaneTransition::KeepsPosition, running.map(|_| AttemptRow::lost(why)))
            }
        };
        JobUpdate { job: running.map(|key| (key, transition)), attempt, ..JobUpdate::unclaim(target, token, lane) }
    }
}

/// Tries once to end a claim. After a failure, the next [`sweep`] ends it.
pub(super) async fn unclaim(worker: &Worker, target: ClaimTarget, token: Token, reason: UnclaimReason) {
    if let Err(error) = with_timeout(worker.timeout(), try_unclaim(&worker.pool, target, token, reason, None)).await {
        outage::failed("hand_back", &error);
    }
}

/// Tries once to end a claim whose job was stopped. `output` is what its program printed, in the stored form. Returns
/// whether the worker still had the claim, or `None` after a failure.
pub(super) async fn unclaim_stopped(
    worker: &Worker,
    target: ClaimTarget,
    token: Token,
    output: Option<String>,
) -> Option<bool> {
    let reason = UnclaimReason::Interrupted(STOPPED);
    let ended = with_timeout(worker.timeout(), try_unclaim(&worker.pool, target, token, reason, output)).await;
    ended.inspect_err(|error| outage::failed("hand_back", error)).ok()
}

/// Tries once to requeue the jobs of a lane's batch that was stopped. The lane stays claimed.
pub(super) async fn unclaim_stretch(worker: &Worker, target: ClaimTarget, token: Token) {
    let ClaimTarget::Lane(lane) = target else { return };
    let requeuing = async {
        let mut tx = begin(&worker.pool).await?;
        // The jobs have their own claims, so they return even if the lane's is lost.
        let _is_held = lanes::lock_held(&mut tx, &lane, token).await?;
        let stop = |key: JobKey| UnclaimReason::Interrupted(STOPPED).update(ClaimTarget::Job(key), token, Some(key));
        let updates: Vec<JobUpdate> = stretches::running(&mut tx, &lane, token).await?.into_iter().map(stop).collect();
        if !updates.is_empty() {
            savepoints::apply(&mut tx, &updates.iter().collect::<Vec<_>>()).await?;
        }
        tx.commit().await
    };
    let requeued: sqlx::Result<()> = with_timeout(worker.timeout(), requeuing).await;
    if let Err(error) = requeued {
        outage::failed("hand_back", &error);
    }
}

/// Ends a claim and requeues its running job, if there is one. Returns `false` if the claim was already lost.
/// Transaction: the ended claim and the requeued job commit together.
async fn try_unclaim(
    pool: &PgPool,
    target: ClaimTarget,
    token: Token,
    reason: UnclaimReason,
    output: Option<String>,
) -> sqlx::Result<bool> {
    let mut tx = begin(pool).await?;
    let running = match target {
        ClaimTarget::Job(key) => Some(key),
        ClaimTarget::Lane(lane) if !lanes::lock_held(&mut tx, &lane, token).await? => {
            return tx.rollback().await.map(|()| false);
        }
        ClaimTarget::Lane(lane) => jobs::running_in(&mut tx, &[lane]).await?.pop().map(|running| running.key),
    };
    let mut update = reason.update(target, token, running);
    if let Some(attempt) = &mut update.attempt {
        attempt.output = output;
    }
    let applied = savepoints::apply(&mut tx, &[&update]).await?;
    tx.commit().await.map(|()| applied[0].is_some())
}

/// Ends orphaned claims, which the database assigns to this worker although no task is running them. Crash recovery
/// ignores these claims while the worker is alive. The token is checked, so a claim that has already ended is left
/// alone.
pub(super) async fn sweep(worker: &Worker, pool: &PgPool) -> sqlx::Result<()> {
    const WHY: &str = "its worker lost sight of it";
    let held = async || workers::held_by(&mut *single(pool).await?, worker.id).await;
    // Check `own_claims` only after reading the database. A claim is added to `own_claims` before it commits. So any
    // new claim that the query saw is already there, and does not look orphaned.
    let ended: HashSet<_> =
        held().await?.into_iter().filter(|(target, n)| !worker.own_claims.contains(*n, *target)).collect();
    if ended.is_empty() {
        return Ok(());
    }
    // In a busy worker, hundreds of claims end during the query. Asking again is cheaper than a transaction for each.
    for (target, n) in held().await?.into_iter().filter(|claim| ended.contains(claim)) {
        let token = Token { worker: worker.id, n };
        // During a shutdown, this may come between the end of a batch and `unclaim_stretch`.
        let is_stopped = worker.abort.is_cancelled();
        let reason = UnclaimReason::Interrupted(if is_stopped { STOPPED } else { WHY });
        if try_unclaim(pool, target, token, reason, None).await? && !is_stopped {
            tracing::warn!(claim = n, "claim.stray: handed back");
            worker.wake.notify();
        }
    }
    Ok(())
}
