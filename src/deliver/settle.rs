//! Stores a job's result, records the attempt and starts the lane's next job, all in one transaction.
//! Nothing is stored unless the claim's token still matches.
//!
//! Most results are stored in batches (`settler.rs`). A job commits separately if its handler opened a transaction, or
//! if there is an answer, an approval request or a compensation to store.

use std::sync::Arc;
use std::time::Duration;

use sqlx::{Postgres, Transaction};

use super::claim::Claim;
use super::execute::{ESCAPED, Ran};
use super::{Worker, payload, savepoints};
use crate::answers::AnswerKey;
use crate::database::{begin, with_timeout};
use crate::job::{self, LaneStep, Outcome, Transition};
use crate::store::jobs::Job;
use crate::store::lanes::{self, Sequence};
use crate::store::steps::{Attempt, ERROR_LIMIT, Ending, Fate, NextJob, Rank, Release, Settled, Step, Waiting};
use crate::store::{ClaimTarget, JobKey, compensations, handler_tx, holds, storable};

/// How long a transaction may sit idle while storing a result. It holds a lane's lock, which can block ingest and crash
/// recovery.
pub(crate) const IDLE_AT_MOST: Duration = Duration::from_secs(5);

/// An error while storing a job's result.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unsettled {
    /// The handler ended the transaction it was given, so its writes can no longer be rolled back.
    #[error("{ESCAPED}")]
    Escaped,
    /// The query failed or timed out.
    #[error(transparent)]
    Database(#[from] sqlx::Error),
}

/// A finished attempt, with the job's next state.
#[derive(Debug)]
pub(super) struct Ended<'a> {
    pub(super) claim: &'a Claim,
    pub(super) job: &'a Job,
    pub(super) ran: &'a Ran,
    pub(super) transition: Transition,
    /// The lane's next job. It is started only if this attempt succeeded.
    pub(super) next: Option<&'a Job>,
}

/// Stores the next state of a job and its lane. Uses the handler's transaction, if there is one. A database timeout is
/// treated as a lost connection.
pub(super) async fn settle(
    worker: &Worker,
    ended: &Ended<'_>,
    transaction: Option<Transaction<'static, Postgres>>,
) -> Result<Settled, Unsettled> {
    let (Ended { claim, job, ran, transition, .. }, step) = (ended, step(worker, ended));
    let has_more_writes = match transition {
        Transition::Done => ran.answer.is_some(),
        Transition::Dead(_) => ran.may_undo,
        other => matches!(other, Transition::Hold { .. }),
    };
    let is_batched = transaction.is_none() && !has_more_writes;
    let batched = if is_batched { worker.settler.store(step.clone()).await? } else { None };
    let (settled, has_answer) = match batched {
        Some(settled) => (settled, false),
        // Boxed to keep the caller's future small (see `work.rs`).
        None => Box::pin(with_timeout(worker.timeout(), commit_alone(worker, ended, &step, transaction))).await?,
    };
    if *transition == Transition::Done && settled.is_stored() {
        let JobKey { delivery, event, subscription, .. } = job.key();
        let answer = ran.answer.as_ref().filter(|_| has_answer).cloned().map(Arc::new);
        worker.answers.tell(AnswerKey { delivery, event, subscription }, answer);
    }
    if step.release == Release::Halted && settled.is_stored() {
        tracing::warn!(
            handler = %claim.active.handler.name, delivery = %job.delivery,
            "lane.halted: no job with this key starts until an operator resumes, skips or cancels"
        );
    }
    Ok(settled)
}

/// Applies one job update (`step`) in the handler's transaction or in a new one, and commits. Waits for the lane's
/// lock. The returned flag says whether a response for the sender was stored.
///
/// Transaction: the step commits together with the handler's writes, and with the job's answer, approval request or
/// compensations.
async fn commit_alone(
    worker: &Worker,
    Ended { job, ran, transition, .. }: &Ended<'_>,
    step: &Step,
    transaction: Option<Transaction<'static, Postgres>>,
) -> Result<(Settled, bool), Unsettled> {
    let mut tx = match transaction {
        Some(mut tx) => {
            handler_tx::take_back(&mut tx, step.token, IDLE_AT_MOST).await?.then_some(tx).ok_or(Unsettled::Escaped)?
        }
        None => begin(&worker.pool).await?,
    };
    let settled = match step.target {
        ClaimTarget::Lane(lane) if !lanes::lock_held(&mut tx, &lane, step.token).await? => Settled::Fenced,
        ClaimTarget::Lane(_) => savepoints::apply(&mut tx, &[step]).await?.remove(0).unwrap_or(Settled::Unchanged),
        ClaimTarget::Job(_) => savepoints::apply(&mut tx, &[step]).await?.remove(0).unwrap_or(Settled::Fenced),
    };
    if !settled.is_stored() {
        // Roll back explicitly. Dropping `tx` would delay the rollback, and other workers would skip the locked lane in
        // the meantime.
        tx.rollback().await?;
        return Ok((settled, false));
    }
    let (keys, mut has_answer) = (&worker.data_keys, false);
    match (*transition, &ran.answer) {
        (Transition::Done, Some(answer)) => has_answer = savepoints::keep(&mut tx, keys, job.key(), answer).await?,
        (Transition::Hold { expires_in, tried }, _) => {
            // The error is shown to the approver only if the attempt may have had effects.
            let why = ran.error.as_ref().filter(|_| tried);
            let why = why.map(|why| keys.seal_text(job.delivery, &storable(why, ERROR_LIMIT)));
            holds::open(&mut tx, job.key(), why.as_deref(), ran.step, expires_in).await?;
        }
        (Transition::Dead(_), _) if ran.may_undo => drop(compensations::publish(&mut tx, &[job.key()]).await?),
        _ => {}
    }
    tx.commit().await?;
    Ok((settled, has_answer))
}

/// Builds the database update for a finished attempt, without writing anything.
fn step(worker: &Worker, ended: &Ended<'_>) -> Step {
    let Ended { claim, job, ran, transition, next } = ended;
    let sealed = |text: &str| worker.data_keys.seal_text(job.delivery, text);
    let in_lane = matches!(claim.target, ClaimTarget::Lane(_));
    let fate = match *transition {
        Transition::Done => Fate::Done,
        Transition::Dead(death) => Fate::Dead(death, death.error_text(ran.error.as_deref()).map(|text| sealed(&text))),
        Transition::RetryOutside { wait } if in_lane => Fate::Back(Waiting::Outside(wait)),
        Transition::Retry { wait } | Transition::RetryOutside { wait } => Fate::Back(Waiting::InPlace(wait)),
        Transition::Halt => Fate::Back(Waiting::InPlace(Duration::ZERO)),
        Transition::StepAside { wait } => Fate::Back(Waiting::Aside(wait)),
        Transition::Defer { wait, starts_timer } => Fate::Back(Waiting::Deferred { wait, starts_timer }),
        Transition::Hold { tried, .. } => Fate::Back(Waiting::Held { tried }),
    };
    let (is_done, on_failure) = (*transition == Transition::Done, claim.active.handler.policy.on_failure);
    let release = match job::decide_lane(*transition, claim.sequence == Sequence::Newest, on_failure) {
        LaneStep::GoesOn => Release::After(Duration::ZERO),
        LaneStep::Waits(wait) => Release::After(wait),
        LaneStep::WaitsUnlessNewer(wait) => Release::AfterUnlessMore(wait),
        LaneStep::Halts => Release::Halted,
    };
    let start =
        |job: &Job| NextJob { key: job.key(), rank: Rank::First, largest_payload: Some(payload::largest(worker, 0)) };
    Step {
        target: claim.target,
        token: claim.token,
        job: Some((job.key(), fate)),
        attempt: (!matches!(ran.outcome, Outcome::Held { tried: false, .. })).then(|| Attempt {
            ending: ending(&ran.outcome),
            started_at: Some(ran.started_at),
            status: ran.status,
            called: ran.called,
            error: ran.error.as_deref().map(sealed),
        }),
        release: if in_lane { release } else { Release::InPlace },
        mark: claim.mark(job).filter(|_| is_done),
        next: next.filter(|_| is_done).map(start),
    }
}

/// The outcome as stored in the attempt's row.
pub(crate) fn ending(outcome: &Outcome) -> Ending {
    match outcome {
        Outcome::Ok => Ending::Ok,
        Outcome::Failed { .. } => Ending::Failed,
        Outcome::Permanent | Outcome::Undecodable | Outcome::Escaped => Ending::Permanent,
        Outcome::Timeout => Ending::Timeout,
        Outcome::Panic => Ending::Panic,
        Outcome::Snoozed { .. } | Outcome::Deferred { .. } => Ending::Snoozed,
        Outcome::Held { .. } => Ending::Held,
    }
}
