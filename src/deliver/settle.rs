//! Settle, **T3**: stores a job's result, records the attempt and starts the lane's next job, all in one transaction.
//! Nothing is stored unless the claim's token still matches.
//!
//! [`Settler`] batches results: all jobs that finish during one commit share the next commit. A job commits separately
//! if its handler opened a transaction, or if there is an answer, an approval request or a compensation to store.

use std::sync::Arc;
use std::time::Duration;

use sqlx::{PgPool, Postgres, Transaction};
use tokio::sync::{mpsc, oneshot};

use super::Worker;
use super::claim::Claim;
use super::execute::{ESCAPED, Ran};
use super::patience::answered;
use super::savepoints;
use crate::answers::{Answer, AnswerKey};
use crate::database::{Kept, begin};
use crate::job::{LaneStep, Outcome, Transition};
use crate::store::jobs::Job;
use crate::store::steps::{self, Attempt, ERROR_LIMIT, Ending, Fate, Moved, Rank, Release, Step, Waiting};
use crate::store::{Held, JobKey, compensations, handler_tx, holds, lanes, storable};

/// How long a transaction may sit idle while storing a result. It holds a lane's lock, which can block ingest and crash
/// recovery.
pub(crate) const IDLE_AT_MOST: Duration = Duration::from_secs(5);

/// The maximum number of job updates in one commit. Larger batches do not improve throughput.
const MOST_STEPS: usize = 250;

/// The state of a claim after the worker tried to store a job's result.
#[derive(Debug)]
pub(crate) enum Settled {
    /// The worker keeps the lane. Contains the lane's next job, which is already marked as started.
    Next(Box<Job>),
    /// The result was stored, and the claim was released.
    Released,
    /// The worker no longer held the claim, so nothing was stored.
    Fenced,
    /// The claim is still valid, but has no running job. Either an earlier try committed and Postgres' confirmation was
    /// lost, or the next job could not be started.
    Unknown,
}

/// The state changes to apply to a job and its lane after an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Decision {
    pub(crate) job: Transition,
    pub(crate) lane: LaneStep,
}

/// An error while storing a job's result.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unsettled {
    /// The handler ended the transaction it was given, so its writes can no longer be rolled back.
    #[error("{ESCAPED}")]
    Escaped,
    /// The query failed or timed out.
    #[error(transparent)]
    Database(#[from] sqlx::Error),
}

/// A finished attempt, with the state changes to store for its job and lane.
#[derive(Debug)]
pub(crate) struct Ended<'a> {
    pub(crate) claim: &'a Claim,
    pub(crate) job: &'a Job,
    pub(crate) ran: &'a Ran,
    pub(crate) decision: Decision,
    /// The next job of the lane, if the claim continues. Always `None` after a failure.
    pub(crate) next: Option<&'a Job>,
}

/// Stores the decision about a job and its lane. Uses the handler's transaction, if there is one. A database timeout is
/// treated as a lost connection.
pub(crate) async fn settle(
    worker: &Worker,
    ended: &Ended<'_>,
    transaction: Option<Transaction<'static, Postgres>>,
) -> Result<Settled, Unsettled> {
    let (step, key) = (step(worker, ended), ended.job.key());
    let answer = ended.ran.answer.as_ref().filter(|_| ended.decision.job == Transition::Done);
    let more = More::of(worker, ended, answer);
    let (went, kept) = match transaction {
        Some(mut lent) => {
            let taking = async {
                if !handler_tx::take_back(&mut lent, ended.claim.token(), IDLE_AT_MOST).await? {
                    return Err(Unsettled::Escaped);
                }
                Ok(apply_and_commit(lent, worker, &step, more).await?)
            };
            // Boxed to keep the caller's future small (see `work.rs`).
            Box::pin(answered(worker.patience(), taking)).await?
        }
        None if !matches!(more, More::Nothing) => {
            let taking = async { apply_and_commit(begin(&worker.pool).await?, worker, &step, more).await };
            Box::pin(answered(worker.patience(), taking)).await?
        }
        None => (worker.settler.settle(step).await?, false),
    };
    if ended.decision.job == Transition::Done && matches!(went, Went::On(_)) {
        let JobKey { delivery, event, subscription, .. } = key;
        let answer = answer.filter(|_| kept).cloned().map(Arc::new);
        worker.answers.tell(AnswerKey { delivery, event, subscription }, answer);
    }
    Ok(match (went, ended.next) {
        (Went::Fenced, _) => Settled::Fenced,
        (Went::Nowhere, _) => Settled::Unknown,
        (Went::On(Moved { started: Some(started), .. }), Some(next)) => {
            let mut next = next.clone();
            next.started(started);
            Settled::Next(Box::new(next))
        }
        // The claim was released, because it had no next job or an operator paused the lane.
        (Went::On(Moved { paused: true, .. }), _) | (Went::On(_), None) => Settled::Released,
        // The next job was cancelled, or an earlier job was requeued. The claim is still valid, but has no running job.
        (Went::On(_), Some(_)) => Settled::Unknown,
    })
}

/// The result of updating a claimed job in the database.
#[derive(Debug, Clone, Copy)]
pub(super) enum Went {
    On(Moved),
    /// Nothing was updated: the claim is still valid, but the job is not marked as running.
    Nowhere,
    /// Nothing was updated, because the worker no longer holds the claim.
    Fenced,
}

/// Extra data to store in the same transaction as a job's result.
enum More<'a> {
    Nothing,
    /// The handler's response to the webhook's sender.
    Answer(&'a Answer),
    /// A request for a person's approval. `why` is set if the attempt may have had effects.
    Hold {
        why: Option<String>,
        expires_in: Option<Duration>,
    },
    /// Compensation messages, which ask handlers to undo the external calls of a dead job.
    Undo,
}

impl<'a> More<'a> {
    fn of(worker: &Worker, ended: &Ended<'_>, answer: Option<&'a Answer>) -> Self {
        match (ended.decision.job, answer) {
            (Transition::Hold { expires_in, tried }, _) => {
                let why = ended.ran.error.as_ref().filter(|_| tried);
                let why = why.map(|why| storable(why, ERROR_LIMIT));
                Self::Hold { why: why.map(|why| worker.data_keys.seal_text(ended.job.delivery, &why)), expires_in }
            }
            (Transition::Dead(_), _) if ended.ran.may_undo => Self::Undo,
            (_, Some(answer)) => Self::Answer(answer),
            _ => Self::Nothing,
        }
    }
}

/// Applies one job update in `tx`, which may be the handler's transaction, and commits. Waits for the lane's lock.
/// The returned flag says whether an answer was stored.
/// Transaction: the update, `more` and the handler's writes commit together.
async fn apply_and_commit(
    mut tx: Transaction<'static, Postgres>,
    worker: &Worker,
    step: &Step,
    more: More<'_>,
) -> sqlx::Result<(Went, bool)> {
    let went = lock_and_apply(&mut tx, step).await?;
    let Went::On(_) = went else {
        // Roll back explicitly. Dropping `tx` would delay the rollback, and other workers would skip the locked lane in
        // the meantime.
        return tx.rollback().await.map(|()| (went, false));
    };
    let kept = match (more, &step.job) {
        (More::Answer(answer), Some((key, _))) => savepoints::keep(&mut tx, &worker.data_keys, *key, answer).await?,
        (More::Hold { why, expires_in }, Some((key, _))) => {
            holds::open(&mut tx, *key, why.as_deref(), expires_in).await?;
            false
        }
        (More::Undo, Some((key, _))) => {
            compensations::publish(&mut tx, &[*key]).await?;
            false
        }
        _ => false,
    };
    tx.commit().await?;
    Ok((went, kept))
}

async fn lock_and_apply(tx: &mut Transaction<'static, Postgres>, step: &Step) -> sqlx::Result<Went> {
    let is_lane = match step.held {
        Held::Lane(lane) if !lanes::lock_held(&mut *tx, &lane, step.token).await? => return Ok(Went::Fenced),
        Held::Lane(_) => true,
        Held::Job(_) => false,
    };
    Ok(match savepoints::apply(&mut *tx, &[step]).await?.pop().flatten() {
        Some(moved) => Went::On(moved),
        None if is_lane => Went::Nowhere,
        None => Went::Fenced,
    })
}

/// Builds the job update (`Step`) for the decision, without writing anything.
fn step(worker: &Worker, ended: &Ended<'_>) -> Step {
    let Ended { claim, job, ran, decision, next } = ended;
    let sealed = |text: &str| worker.data_keys.seal_text(job.delivery, text);
    let in_lane = matches!(claim.held(), Held::Lane(_));
    let fate = match decision.job {
        Transition::Done => Fate::Done,
        Transition::Dead(death) => Fate::Dead(death, death.error_text(ran.error.as_deref()).map(|text| sealed(&text))),
        Transition::RetryOutside { wait } if in_lane => Fate::Back(Waiting::Outside(wait)),
        Transition::Retry { wait } | Transition::RetryOutside { wait } => Fate::Back(Waiting::InPlace(wait)),
        Transition::Halt => Fate::Back(Waiting::InPlace(Duration::ZERO)),
        Transition::StepAside { wait } => Fate::Back(Waiting::Aside(wait)),
        Transition::Defer { wait, ends } => Fate::Back(Waiting::Deferred { wait, ends }),
        Transition::Hold { tried, .. } => Fate::Back(Waiting::Held { tried }),
    };
    let release = match decision.lane {
        LaneStep::GoesOn if next.is_some() => None,
        LaneStep::GoesOn => Some(Release::Now),
        LaneStep::Waits(wait) => Some(Release::After(wait)),
        LaneStep::WaitsUnlessNewer(wait) => Some(Release::AfterUnlessMore(wait)),
        LaneStep::Halts => Some(Release::Halted),
    };
    Step {
        held: claim.held(),
        token: claim.token(),
        job: Some((job.key(), fate)),
        attempt: (!matches!(ran.outcome, Outcome::Held { tried: false, .. })).then(|| Attempt {
            ending: ending(&ran.outcome),
            started_at: Some(ran.started_at),
            status: ran.status,
            error: ran.error.as_deref().map(sealed),
        }),
        release: release.filter(|_| in_lane),
        mark: claim.mark(job).filter(|_| decision.job == Transition::Done),
        next: next.map(|next| (next.key(), Rank::First)),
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

/// Batches the job updates that need no transaction of their own into shared commits.
#[derive(Debug, Clone)]
pub(super) struct Settler(mpsc::UnboundedSender<Entry>);

#[derive(Debug)]
struct Entry {
    step: Step,
    told: oneshot::Sender<sqlx::Result<Went>>,
}

impl Settler {
    /// Starts the task that writes the job updates. It ends when the last `Settler` is dropped.
    pub(super) fn start(pool: PgPool, patience: Duration) -> Self {
        let (sender, entries) = mpsc::unbounded_channel();
        tokio::spawn(take_all(pool, patience, entries));
        Self(sender)
    }

    /// Commits a job update, in one batch with the updates of other jobs that ended meanwhile.
    pub(super) async fn settle(&self, step: Step) -> sqlx::Result<Went> {
        let (told, went) = oneshot::channel();
        // Sending and receiving fail only if the writer task has exited, in which case no result can be stored.
        self.0.send(Entry { step, told }).map_err(|_| sqlx::Error::WorkerCrashed)?;
        went.await.unwrap_or(Err(sqlx::Error::WorkerCrashed))
    }
}

async fn take_all(pool: PgPool, patience: Duration, mut entries: mpsc::UnboundedReceiver<Entry>) {
    let mut kept = Kept::new(&pool);
    let mut batch = Vec::new();
    while entries.recv_many(&mut batch, MOST_STEPS).await > 0 {
        let steps: Vec<&Step> = batch.iter().map(|entry| &entry.step).collect();
        let taken = answered(patience, async {
            let mut single = kept.single().await?;
            let moved = steps::take(&mut single, &steps, true).await?;
            single.done().await?;
            Ok(moved)
        })
        .await;
        kept.note(&taken);
        let moved = match taken {
            Ok(moved) => moved,
            // Postgres rejected the batch. Retry each update separately, so that one bad update does not fail the
            // others.
            Err(error) if error.as_database_error().is_some() => vec![None; batch.len()],
            Err(error) => {
                let text = error.to_string();
                for entry in batch.drain(..) {
                    let _ = entry.told.send(Err(sqlx::Error::Io(std::io::Error::other(text.clone()))));
                }
                continue;
            }
        };
        for (entry, moved) in batch.drain(..).zip(moved) {
            match moved {
                Some(moved) => drop(entry.told.send(Ok(Went::On(moved)))),
                None => drop(tokio::spawn(take_alone(pool.clone(), patience, entry))),
            }
        }
        kept.rest(entries.is_empty());
    }
}

/// Applies one job update in its own transaction, waiting for the lane's lock if necessary.
async fn take_alone(pool: PgPool, patience: Duration, Entry { step, told }: Entry) {
    let taken = answered(patience, async {
        let mut tx = begin(&pool).await?;
        let went = lock_and_apply(&mut tx, &step).await?;
        match went {
            Went::On(_) => tx.commit().await?,
            Went::Nowhere | Went::Fenced => tx.rollback().await?,
        }
        Ok(went)
    });
    let _ = told.send(taken.await);
}
