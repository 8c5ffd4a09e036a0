//! Ends a worker's claim on unfinished jobs, so that any worker can claim them again.

use std::collections::HashSet;
use std::time::Duration;

use hookgate_config::OnFailure;
use hookgate_store::database::{begin, single, with_timeout};
use hookgate_store::job::{self, LaneTransition, Policy, Transition};
use hookgate_store::outage;
use hookgate_store::sql::job_updates::{AttemptRow, JobUpdate};
use hookgate_store::sql::queue::{attempts, jobs, lane_batches, lanes, workers};
use hookgate_store::sql::{ClaimTarget, JobKey, Token};
use sqlx::{PgConnection, PgPool};

use crate::Worker;
use crate::claim::Claim;
use crate::recovery::{cut_off, rescue};

const STOPPED: &str = "its worker stopped before it ended";

/// Why a claim ends without a result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnclaimReason {
    /// The job was marked as started, but never ran. It may be claimed again after this delay.
    NotStarted(Duration),
    /// The job may have partly run. The attempt is recorded as lost, with this text.
    Interrupted(&'static str),
}

impl UnclaimReason {
    /// Builds the update that ends the claim. `running` is the job that is marked as started.
    pub(crate) fn update(
        self,
        target: ClaimTarget,
        token: Token,
        running: Option<JobKey>,
    ) -> JobUpdate {
        let (transition, lane, attempt) = match (self, target) {
            // If the job belongs to a lane, delay the whole lane instead of the job.
            (Self::NotStarted(wait), ClaimTarget::Lane(_)) if !wait.is_zero() => (
                Transition::NotStarted {
                    wait: Duration::ZERO,
                },
                LaneTransition::Waits(wait),
                None,
            ),
            (Self::NotStarted(wait), _) => (
                Transition::NotStarted { wait },
                LaneTransition::KeepsPosition,
                None,
            ),
            (Self::Interrupted(why), _) => (
                Transition::Interrupted,
                LaneTransition::KeepsPosition,
                running.map(|_| AttemptRow::lost(why)),
            ),
        };
        JobUpdate {
            job: running.map(|key| (key, transition)),
            attempt,
            ..JobUpdate::unclaim(target, token, lane)
        }
    }
}

/// Tries once to end a claim. After a failure, the next [`sweep`] ends it.
pub async fn unclaim(worker: &Worker, target: ClaimTarget, token: Token, reason: UnclaimReason) {
    if let Err(error) = with_timeout(
        worker.timeout(),
        try_unclaim(&worker.pool, target, token, reason, None),
    )
    .await
    {
        if matches!(reason, UnclaimReason::NotStarted(_)) && token.worker == worker.id {
            worker.own_claims.record_unstarted(token.n, Some(target));
        }
        outage::record_failure("hand_back", &error);
    }
}

/// A job that its worker has stopped.
struct Stopped<'a> {
    policy: &'a Policy,
    /// What its program printed, in the stored form.
    output: Option<String>,
}

/// Tries once to end a claim whose job was stopped. `output` is what its program printed, in the stored form. Returns
/// whether the worker still had the claim, or `None` after a failure.
pub(crate) async fn unclaim_stopped(
    worker: &Worker,
    claim: &Claim,
    output: Option<String>,
) -> Option<bool> {
    let reason = UnclaimReason::Interrupted(STOPPED);
    let stopped = Stopped {
        policy: &claim.active.handler.policy,
        output,
    };
    let ending = try_unclaim(
        &worker.pool,
        claim.target,
        claim.token,
        reason,
        Some(stopped),
    );

    let ended = with_timeout(worker.timeout(), ending).await;
    ended
        .inspect_err(|error| outage::record_failure("hand_back", error))
        .ok()
}

/// Tries once to requeue the jobs of a lane's batch that was stopped. The lane stays claimed. If its first job is to be
/// given up, that is left to [`unclaim_stopped`], which also decides about the lane.
pub(crate) async fn unclaim_lane_batch(worker: &Worker, claim: &Claim) {
    let (ClaimTarget::Lane(lane), token) = (claim.target, claim.token) else {
        return;
    };
    let requeuing = async {
        let mut tx = begin(&worker.pool).await?;

        // The jobs have their own claims, so they return even if the lane's is lost.
        let is_held = lanes::lock_held(&mut tx, &lane, token).await?;
        let mut running = lane_batches::running(&mut tx, &lane, token).await?;
        let mut jobs_to_give_up = if is_held {
            jobs_to_give_up(&mut tx, &running, token, &claim.active.handler.policy).await?
        } else {
            Vec::new()
        };
        if running
            .first()
            .is_some_and(|first| jobs_to_give_up.contains(first))
        {
            let first = running.remove(0);
            jobs_to_give_up.retain(|key| *key != first);
        }

        if !jobs_to_give_up.is_empty() {
            lane_batches::leave(&mut tx, &lane, &jobs_to_give_up, true).await?;
        }
        let stop = |key: JobKey| {
            let mut update =
                UnclaimReason::Interrupted(STOPPED).update(ClaimTarget::Job(key), token, Some(key));
            if jobs_to_give_up.contains(&key) {
                cut_off::give_up(&mut update, false);
            }
            update
        };
        let updates: Vec<JobUpdate> = running.into_iter().map(stop).collect();
        if !updates.is_empty() {
            rescue::requeue(&mut tx, &updates.iter().collect::<Vec<_>>()).await?;
        }
        tx.commit().await
    };

    let requeued: sqlx::Result<()> = with_timeout(worker.timeout(), requeuing).await;
    if let Err(error) = requeued {
        outage::record_failure("hand_back", &error);
    }
}

/// Those of these stopped jobs that are given up (see `recovery/cut_off.rs`).
async fn jobs_to_give_up(
    tx: &mut PgConnection,
    jobs: &[JobKey],
    token: Token,
    policy: &Policy,
) -> sqlx::Result<Vec<JobKey>> {
    attempts::cut_off_too_often(
        tx,
        jobs,
        token.worker,
        job::max_interruptions(policy.attempts, policy.rescues),
    )
    .await
}

/// Ends a claim and requeues its running job, if there is one. Returns `false` if the claim was already lost.
/// Transaction: the ended claim and the requeued job commit together.
async fn try_unclaim(
    pool: &PgPool,
    target: ClaimTarget,
    token: Token,
    reason: UnclaimReason,
    stopped: Option<Stopped<'_>>,
) -> sqlx::Result<bool> {
    let mut tx = begin(pool).await?;
    let running = match target {
        ClaimTarget::Job(key) => Some(key),
        ClaimTarget::Lane(lane) if !lanes::lock_held(&mut tx, &lane, token).await? => {
            return tx.rollback().await.map(|()| false);
        }
        ClaimTarget::Lane(lane) => jobs::running_in(&mut tx, &[lane])
            .await?
            .pop()
            .map(|running| running.key),
    };
    let mut update = reason.update(target, token, running);
    if let Some(Stopped { policy, output }) = stopped {
        if let Some(attempt) = &mut update.attempt {
            attempt.output = output;
        }

        if !jobs_to_give_up(&mut tx, running.as_slice(), token, policy)
            .await?
            .is_empty()
        {
            cut_off::give_up(&mut update, policy.on_failure == OnFailure::Halt);
        }
    }

    // Without the claim, no compensation may be published either.
    if rescue::requeue(&mut tx, &[&update]).await? == 0 {
        return tx.rollback().await.map(|()| false);
    }
    tx.commit().await.map(|()| true)
}

/// Ends orphaned claims, which the database assigns to this worker although no task is running them. Crash recovery
/// ignores these claims while the worker is alive. The token is checked, so a claim that has already ended is left
/// alone.
pub async fn sweep(worker: &Worker, pool: &PgPool) -> sqlx::Result<()> {
    const WHY: &str = "its worker lost sight of it";
    let held = async || workers::held_by(&mut *single(pool).await?, worker.id).await;
    // Check `own_claims` only after reading the database. A claim is added to `own_claims` before it commits. So any
    // new claim that the query saw is already there, and does not look orphaned.
    let ended: HashSet<_> = held()
        .await?
        .into_iter()
        .filter(|(target, n)| !worker.own_claims.contains(*n, *target))
        .collect();
    if ended.is_empty() {
        return Ok(());
    }

    // In a busy worker, hundreds of claims end during the query. Asking again is cheaper than a transaction for each.
    for (target, n) in held()
        .await?
        .into_iter()
        .filter(|claim| ended.contains(claim))
    {
        let token = Token {
            worker: worker.id,
            n,
        };

        // During a shutdown, this may come between the end of a batch and `unclaim_lane_batch`.
        let is_stopped = worker.abort.is_cancelled();
        let reason = match worker.own_claims.is_unstarted(n, target) {
            true => UnclaimReason::NotStarted(Duration::ZERO),
            false => UnclaimReason::Interrupted(if is_stopped { STOPPED } else { WHY }),
        };
        if try_unclaim(pool, target, token, reason, None).await? && !is_stopped {
            tracing::warn!(claim = n, "claim.stray: handed back");
            worker.wake.notify();
        }
    }
    Ok(())
}
