//! Stores the results of a lane batch (`lane_batch.rs`) in one transaction.
//!
//! While the batch runs, each job has a claim of its own besides the lane's. All jobs but the last are finished under
//! their own claims, which leaves the lane claimed. The last job's update then advances or releases the lane.

use hookgate_base::sqlstate::ErrorClass;
use hookgate_store::database::{begin, with_timeout};
use hookgate_store::job::{DeadReason, Outcome, Transition};
use hookgate_store::outage;
use hookgate_store::sql::effects::handler_tx;
use hookgate_store::sql::job_updates::{Applied, JobUpdate};
use hookgate_store::sql::queue::jobs::Job;
use hookgate_store::sql::queue::{lane_batches, lanes};
use hookgate_store::sql::{ClaimTarget, JobKey, LaneKey};
use sqlx::{Postgres, Transaction};

use super::lane_batch::LaneBatch;
use super::ready::PreparedJob;
use crate::MAX_IDLE_IN_TRANSACTION;
use crate::attempt::Attempt;
use crate::attempt::savepoints;
use crate::attempt::store_result::{FIRST_PAUSE, MAX_RETRY_PAUSE, MAX_STORE_REJECTIONS, NotStored};
use crate::recovery::stall::Stage;

type PgTransaction = Transaction<'static, Postgres>;

impl<'w> Attempt<'w> {
    /// The attempt of another job in the same batch.
    pub(super) fn with_job<'j>(&'j self, job: &'j Job) -> Attempt<'j> {
        Attempt {
            worker: self.worker,
            claim: self.claim,
            job,
            started_at: self.started_at,
        }
    }

    /// Completes the first `size` jobs, and takes them out of the lane batch if that is stored. The lane batch's very last job
    /// also moves the lane on, to `next` if it can. Without a transaction of the handler, that job is left to the caller.
    pub(super) async fn complete(
        &self,
        batch: &mut LaneBatch<'w>,
        size: usize,
        transaction: Option<PgTransaction>,
        next: Option<&Job>,
    ) -> Result<Applied, NotStored> {
        let _storing = self.claim.active.stages.enter(Stage::Storing);
        let ahead = size.min(batch.jobs.len() - 1);
        let mut updates: Vec<JobUpdate> = batch.jobs[..ahead]
            .iter()
            .map(|one| self.update_keeping_lane(one, final_transition(one)))
            .collect();
        let applied = match transaction {
            Some(tx) => {
                if let Some(last) = batch.jobs[..size].get(ahead) {
                    updates.push(self.with_job(&last.job).update(
                        &last.result,
                        Transition::Done,
                        next,
                    ));
                }
                with_timeout(
                    self.worker.timeout(),
                    self.commit_with_handler_writes(&batch.lane, &updates, tx),
                )
                .await?
            }
            None => self.store_all_with_retries(&batch.lane, &updates).await,
        };
        if applied.is_stored() {
            batch.parts.drain(..updates.len());
            for mut one in batch.jobs.drain(..updates.len()) {
                let transition = final_transition(&one);
                self.observe(&mut one, transition);
                let attempt = self.with_job(&one.job);
                attempt.record_streak(&one.result.outcome, transition);
                if transition == Transition::Done {
                    attempt.notify_waiting_requests(None);
                }
            }
        }
        Ok(applied)
    }

    /// The update that ends a job of a lane batch, and leaves its lane claimed.
    pub(super) fn update_keeping_lane(
        &self,
        one: &PreparedJob<'_>,
        transition: Transition,
    ) -> JobUpdate {
        let update = self
            .with_job(&one.job)
            .update(&one.result, transition, None);
        JobUpdate {
            target: ClaimTarget::Job(one.job.key()),
            ..update
        }
    }

    /// Tells the trace, the metrics and the log how a job's attempt ended.
    pub(super) fn observe(&self, one: &mut PreparedJob<'_>, transition: Transition) {
        self.end_span(one);
        self.with_job(&one.job)
            .record_metrics(&one.result, transition);
    }

    /// Transaction: the handler's writes commit together with all updates.
    async fn commit_with_handler_writes(
        &self,
        lane: &LaneKey,
        updates: &[JobUpdate],
        mut tx: PgTransaction,
    ) -> Result<Applied, NotStored> {
        if !handler_tx::prepare_for_result(&mut tx, self.claim.token, MAX_IDLE_IN_TRANSACTION)
            .await?
        {
            return Err(NotStored::Escaped);
        }
        let (applied, _) = self.apply_all(&mut tx, lane, updates).await?;
        if applied.is_stored() {
            self.worker.handlers_pool.commit(tx).await?;
        } else {
            tx.rollback().await?;
        }
        outage::record_success("settle");
        Ok(applied)
    }

    /// Stores the updates in one transaction, retrying for as long as the database is unavailable.
    pub(super) async fn store_all_with_retries(
        &self,
        lane: &LaneKey,
        updates: &[JobUpdate],
    ) -> Applied {
        let mut pause = FIRST_PAUSE;
        let mut rejections = 0;
        let mut is_retry = false;
        while !updates.is_empty() {
            let storing = async {
                let mut tx = begin(&self.worker.pool).await?;
                match self.apply_all(&mut tx, lane, updates).await? {
                    (applied, _) if applied.is_stored() => tx.commit().await.map(|()| applied),
                    // The last try has committed, and its confirmation was lost.
                    (Applied::Unchanged, 0) if is_retry => {
                        tx.rollback().await.map(|()| Applied::Unclaimed)
                    }
                    (applied, _) => tx.rollback().await.map(|()| applied),
                }
            };

            let stored: sqlx::Result<Applied> = with_timeout(self.worker.timeout(), storing).await;
            outage::record_result("settle", &stored);
            match stored {
                Ok(applied) => return applied,
                Err(error) => {
                    rejections +=
                        u32::from(ErrorClass::from_error(&error).is_some_and(ErrorClass::is_final))
                }
            }
            if rejections == MAX_STORE_REJECTIONS {
                return Applied::Unchanged;
            }
            tokio::time::sleep(pause).await;
            (pause, is_retry) = ((2 * pause).min(MAX_RETRY_PAUSE), true);
        }
        Applied::Unclaimed
    }

    /// Returns the state of the claim, and how many updates were applied. The caller must roll back unless that state
    /// is stored. A job leaves the queue only under its lane's claim and with all others, but may always return to it.
    async fn apply_all(
        &self,
        tx: &mut PgTransaction,
        lane: &LaneKey,
        updates: &[JobUpdate],
    ) -> sqlx::Result<(Applied, usize)> {
        let leaves = |update: &&JobUpdate| {
            matches!(
                update.job,
                Some((_, Transition::Done | Transition::Dead(_)))
            )
        };
        let is_held = lanes::lock_held(tx, lane, self.claim.token).await?;
        let removes_jobs = updates.iter().any(|update| leaves(&update));
        if removes_jobs && !is_held {
            return Ok((Applied::Fenced, 0));
        }

        let own = |update: &JobUpdate| {
            if let ClaimTarget::Job(key) = update.target {
                Some(key)
            } else {
                None
            }
        };
        let (unhandled, others): (Vec<&JobUpdate>, Vec<&JobUpdate>) =
            updates.iter().filter(leaves).partition(|update| {
                update
                    .attempt
                    .as_ref()
                    .is_some_and(|attempt| attempt.outcome == Outcome::Unhandled.as_str())
            });

        let unhandled = unhandled.into_iter().filter_map(own).count();
        if unhandled > 0 {
            lane_batches::leave_unhandled(tx, lane, unhandled as i64).await?;
        }
        let (dead, done): (Vec<&JobUpdate>, Vec<&JobUpdate>) = others
            .into_iter()
            .partition(|update| matches!(update.job, Some((_, Transition::Dead(_)))));
        for (group, are_dead) in [(dead, true), (done, false)] {
            let leaving: Vec<JobKey> = group.into_iter().filter_map(own).collect();
            if !leaving.is_empty() {
                lane_batches::leave(tx, lane, &leaving, are_dead).await?;
            }
        }

        let mut applied = savepoints::apply(tx, &updates.iter().collect::<Vec<_>>()).await?;
        let count = applied.iter().flatten().count();
        if removes_jobs && count < updates.len() {
            return Ok((Applied::Unchanged, count));
        }
        Ok((applied.pop().flatten().unwrap_or(Applied::Unclaimed), count))
    }
}

/// How a job of a successful call ends. One that is no longer handled ends only if a later job of the call has succeeded.
fn final_transition(one: &PreparedJob<'_>) -> Transition {
    match one.result.outcome {
        Outcome::NoLongerHandled => Transition::Dead(DeadReason::Overtaken),
        _ => Transition::Done,
    }
}
