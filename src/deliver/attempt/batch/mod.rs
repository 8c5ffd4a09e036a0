//! The attempt of a job whose handler takes many events at once: admit → prepare → join a batch → store.
//!
//! Claims, attempts and results are those of any job. Only the call of the handler is shared, and with it the handler's
//! transaction. A lane has one running job, so a batch has at most one event of each ordering key.

mod commit;
mod gathering;
mod lead;

use std::sync::Arc;
use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use tokio::sync::oneshot;

use super::admit::{Admitted, admit, next_in_turn, requeue};
use super::span::AttemptSpan;
use super::{Attempt, AttemptResult};
use crate::answers::Answer;
use crate::deliver::Worker;
use crate::deliver::claim::Claim;
use crate::deliver::stall::Stage;
use crate::deliver::unclaim::unclaim_stopped;
use crate::handler::{Batching, Call, Delivery, HandlerKind, Part};
use crate::job::{self, Outcome, Transition};
use crate::store::deliveries::PayloadRow;
use crate::store::job_updates::{Applied, JobUpdate};
use crate::store::jobs::Job;
use crate::telemetry::traces::SpanContext;
use gathering::Entry;

/// The open batches of one handler.
pub(in crate::deliver) type OpenBatches = gathering::Gathering<Member>;

/// A prepared job in a batch.
pub(in crate::deliver) struct Member {
    part: Part,
    job: Job,
    delivery: Arc<Delivery>,
    span: Option<SpanContext>,
    claimed_at: Instant,
    /// The update that completes the job in the handler's transaction.
    done: JobUpdate,
    reply: oneshot::Sender<Verdict>,
}

/// How a call of the handler ended.
#[derive(Clone)]
struct Ran {
    started_at: DateTime<Utc>,
    outcome: Outcome,
    error: Option<String>,
    status: Option<u16>,
    called: Option<bool>,
    answer: Option<Answer>,
}

/// What a member still has to store.
enum Storing {
    /// The outcome, as that of an attempt by itself.
    Own,
    /// A failure of which another member may be the cause.
    Shared,
    /// Nothing: the leader has applied `done`.
    Over(Applied),
}

/// What a leader tells a member. `None` if the handler was not called.
type Verdict = Option<(Ran, Storing)>;

/// Makes one attempt, like [`super::perform`].
pub(super) async fn perform(
    worker: &Worker,
    claim: &Claim,
    job: &Job,
    row: Option<PayloadRow>,
    turn_began: Instant,
    batching: &Batching,
) -> Option<Applied> {
    let Admitted { slot, payload, memory } = admit(worker, claim, job, row).await?;
    let attempt = Attempt { worker, claim, job, started_at: Utc::now() };
    let delivery = match attempt.delivery(payload).await {
        Ok(delivery) => delivery,
        Err(error) => {
            drop((slot, memory));
            return Box::pin(attempt.conclude(error.into(), turn_began)).await;
        }
    };
    let span = worker.tracer.as_ref().map(|tracer| AttemptSpan::begin(tracer, &delivery));
    let context = span.as_ref().map(|span| span.context);
    let end_span = |result: &AttemptResult| {
        if let Some(span) = span {
            span.end(&claim.active.handler, &delivery, job, result);
        }
    };
    let mut part = None;
    let prepared = attempt.call_handler(Call::Prepare(batching, &mut part), Arc::clone(&delivery), context).await;
    drop(slot);
    let Some(part) = part else {
        drop(memory);
        end_span(&prepared);
        return Box::pin(attempt.conclude(prepared, turn_began)).await;
    };
    let entry = Entry {
        subscription: job.subscription,
        bytes: part.bytes,
        deadline: tokio::time::Instant::now() + attempt.left_to_wait(batching.limits.wait),
        runs_alone: attempt.runs_alone(&delivery),
    };
    let done = attempt.update(&prepared, Transition::Done, next_in_turn(worker, claim, turn_began));
    let (reply, verdict) = oneshot::channel();
    let (delivery, claimed_at) = (Arc::clone(&delivery), claim.made_at);
    let member = Member { part, job: job.clone(), delivery, span: context, claimed_at, done, reply };
    let forming = claim.active.batches.join(member, entry, &batching.limits);
    let leading = async {
        if let Some(forming) = forming {
            Box::pin(attempt.lead(forming, batching)).await;
        }
    };
    let following = async {
        let verdict = verdict.await;
        drop(memory);
        match verdict {
            Ok(Some((Ran { started_at, outcome, error, status, called, answer }, storing))) => {
                let result = AttemptResult { outcome, error, status, called, answer, ..prepared };
                end_span(&result);
                return Attempt { worker, claim, job, started_at }.store_member(result, storing, turn_began).await;
            }
            Ok(None) => Box::pin(requeue(worker, claim, job, Duration::ZERO)).await,
            // The leader was stopped, perhaps during the call.
            Err(_) => {
                Box::pin(unclaim_stopped(worker, claim.target, claim.token, None)).await;
            }
        }
        None
    };
    tokio::join!(leading, following).1
}

impl Attempt<'_> {
    /// Whether the job gets a batch of its own. A job that has failed or crashed a worker may do so again, and must not
    /// take others with it. A probe is one job. The destination's answer to a command is that command's result.
    fn runs_alone(&self, delivery: &Delivery) -> bool {
        let Self { claim, job, .. } = *self;
        let wants_answer = claim.active.handler.kind == HandlerKind::Forward && delivery.is_command();
        job.failures > 0 || job.rescues > 0 || claim.is_probe || wants_answer
    }

    /// The wait counts from when the job became due, so that neither a backlog nor a busy key waits for each batch. But
    /// a rate limit hands out a backlog job by job.
    fn left_to_wait(&self, wait: Duration) -> Duration {
        if self.claim.active.handler.limit().is_some() && self.job.lane.is_none() {
            return wait;
        }
        wait.saturating_sub((Utc::now() - self.job.due).to_std().unwrap_or_default())
    }

    async fn store_member(&self, result: AttemptResult, storing: Storing, turn_began: Instant) -> Option<Applied> {
        let Self { worker, claim, .. } = *self;
        let _storing = claim.active.stages.enter(Stage::Storing);
        let transition = match storing {
            Storing::Shared => job::decide_shared(&result.outcome, &claim.active.handler.policy, rand::random()),
            Storing::Own | Storing::Over(_) => self.decide(&result),
        };
        self.measure(&result, transition);
        let Storing::Over(applied) = storing else {
            let next = next_in_turn(worker, claim, turn_began);
            return Box::pin(self.store_with_retries(result, transition, next)).await;
        };
        if applied.is_stored() {
            self.tell_waiting(None);
        }
        self.after_storing(Some(applied)).await
    }
}
