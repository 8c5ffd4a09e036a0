//! The attempt of a job whose handler takes many events at once: admit → prepare → join a batch → store.
//!
//! Claims, attempts and results are those of any job. Only the call of the handler is shared, and with it the handler's
//! transaction. A batch has either the running jobs of many claims (`lead.rs`), or consecutive jobs of one lane
//! (`lane_batch.rs`).

mod commit;
mod gathering;
mod lane_batch;
mod lane_batch_result;
mod lead;
mod ready;
mod regroup;

use std::sync::Arc;
use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use hookgate_base::answers::Answer;
use hookgate_base::handler_protocol::UnhandledJobs;
use hookgate_store::database::without_rows;
use hookgate_store::job::{self, Outcome, Transition};
use hookgate_store::outage;
use hookgate_store::sql::job_updates::{Applied, JobUpdate};
use hookgate_store::sql::queue::jobs::Job;
use hookgate_store::sql::queue::lanes::Sequence;
use hookgate_store::sql::requests::deliveries::PayloadRow;
use hookgate_telemetry::traces::SpanContext;
use tokio::sync::oneshot;

use super::admit::{Admitted, admit, next_in_turn, requeue};
use super::store_result::NotStored;
use super::{Attempt, AttemptResult};
use crate::Worker;
use crate::attempt::payload::Reserved;
use crate::claim::Claim;
use crate::claim::unclaim::unclaim_stopped;
use crate::handler::{Batching, Delivery, HandlerKind, Part};
use crate::internal::*;
use crate::recovery::stall::Stage;
use gathering::Admission;
use lane_batch::LaneBatch;
use ready::{PreparedJob, prepare};
use regroup::limits_after;

/// The open batches of one handler.
pub(crate) type OpenBatches = gathering::BatchCollector<Member>;

/// A prepared job in a batch.
pub(crate) struct Member {
    part: Part,
    job: Job,
    delivery: Arc<Delivery>,
    span: Option<SpanContext>,
    claimed_at: Instant,
    /// The update that completes the job in the handler's transaction.
    done: JobUpdate,
    reply: oneshot::Sender<MemberResult>,
}

/// How a call of the handler ended.
#[derive(Clone)]
struct CallResult {
    started_at: DateTime<Utc>,
    outcome: Outcome,
    error: Option<String>,
    status: Option<u16>,
    called: Option<bool>,
    answer: Option<Answer>,
    unhandled: UnhandledJobs,
    is_handler_failure: bool,
    /// The application's description of a failure, such as its stack.
    failure_details: Option<String>,
}

impl CallResult {
    fn new(result: AttemptResult, started_at: DateTime<Utc>) -> Self {
        let has_failed = result.outcome != Outcome::Ok;
        Self {
            started_at,
            outcome: result.outcome,
            error: result.error,
            status: result.status,
            called: result.called,
            answer: result.answer,
            unhandled: result.unhandled,
            is_handler_failure: result.is_handler_failure,
            failure_details: result.output.filter(|_| has_failed),
        }
    }

    /// The result for the job at this position in the call.
    fn for_job(&self, position: usize) -> Self {
        if self.outcome == Outcome::Ok && self.unhandled.contains(position) {
            return Self {
                outcome: Outcome::Unhandled,
                answer: None,
                ..self.clone()
            };
        }
        self.clone()
    }

    /// Turns the success of a call with `count` events into the failure of its commit. Returns whether one of the
    /// events may be the cause.
    fn did_not_commit(&mut self, error: NotStored, count: usize) -> bool {
        let NotStored::Database(error) = error else {
            (self.outcome, self.error) = (Outcome::Escaped, Some(NotStored::Escaped.to_string()));
            return false;
        };
        outage::record_failure("settle", &error);
        let why = if count == 1 {
            error.to_string()
        } else {
            without_rows(&error)
        };
        self.outcome = Outcome::Failed { retry_after: None };
        self.error = Some(format!("the job's transaction did not commit: {why}"));

        // Without an answer it may have committed. Storing the failure then changes nothing.
        error.as_database_error().is_some()
    }
}

/// What a member still has to store.
enum StoreAction {
    /// The outcome, as that of an attempt by itself.
    Own,
    /// A failure of which another member may be the cause. All members get the same `jitter`, so they come due together.
    Shared { jitter: f64 },
    /// Nothing: the leader has applied `done`.
    AlreadyStored(Applied),
}

/// What a leader tells a member. `None` if the handler was not called.
type MemberResult = Option<(CallResult, StoreAction)>;

/// How an attempt has advanced its claim.
struct Progress {
    /// `None` if the job did not start, or its result was not stored.
    applied: Option<Applied>,
    /// For a lane batch, how many of the claim's following jobs it included.
    taken: Option<usize>,
}

impl Progress {
    fn single(applied: Option<Applied>) -> Self {
        Self {
            applied,
            taken: None,
        }
    }
}

/// Like [`super::run_claim`].
pub(super) async fn run_claim(worker: &Worker, claim: &mut Claim, batching: &Batching) {
    let turn_began = Instant::now();
    let mut max_following = usize::MAX;
    while let Some(job) = claim.jobs.pop_front() {
        let row = claim.payload.take();
        let Progress { applied, taken } = run_attempt(
            worker,
            claim,
            &job,
            row,
            turn_began,
            max_following,
            batching,
        )
        .await;
        let Some(Applied::Next(started, row)) = applied else {
            return;
        };

        // Where lane batches end early, as with large events, most payloads would be read in vain.
        max_following = taken.map_or(max_following, |taken| 2 * taken + 2);
        claim.jobs.drain(..taken.unwrap_or(0));
        claim.payload = Some(row);
        if let Some(next) = claim.jobs.front_mut() {
            next.started(started);
        }
    }
}

/// Makes one attempt. A lane batch may include up to `max_following` of the claim's following jobs.
async fn run_attempt(
    worker: &Worker,
    claim: &Claim,
    job: &Job,
    row: Option<PayloadRow>,
    turn_began: Instant,
    max_following: usize,
    batching: &Batching,
) -> Progress {
    let Some(Admitted {
        slot,
        payload,
        memory,
        ..
    }) = admit(worker, claim, job, row).await
    else {
        return Progress::single(None);
    };
    let attempt = Attempt {
        worker,
        claim,
        job,
        started_at: Utc::now(),
    };

    let delivery = match attempt.delivery(payload).await {
        Ok(delivery) => delivery,
        Err(error) => {
            drop((slot, memory));
            let result = AttemptResult::not_called(error);
            let applied = Box::pin(attempt.conclude(result, turn_began)).await;
            return Progress::single(applied);
        }
    };
    let (mut ready, part) = prepare(worker.tracer.as_ref(), &attempt, delivery, batching).await;
    let Some(part) = part else {
        drop((slot, memory));
        attempt.end_span(&mut ready);
        let applied = Box::pin(attempt.conclude(ready.result, turn_began)).await;
        return Progress::single(applied);
    };

    let memory = worker
        .memory
        .keep(memory, ready.delivery.facts.body.len() + part.bytes)
        .await;
    drop(slot);

    // Either form a batch with the following jobs of this lane…
    let runs_alone = attempt.runs_alone(&ready.delivery);
    let (following, limits) = if runs_alone {
        (0, batching.limits)
    } else {
        attempt.plan_lane_batch(max_following, batching)
    };
    if let Some(lane) = job.lane.filter(|_| following > 0) {
        let batch = LaneBatch {
            lane,
            limits,
            jobs: vec![ready],
            parts: vec![part],
        };

        let (applied, taken) =
            Box::pin(attempt.run_lane_batch(batch, following, turn_began, batching)).await;
        return Progress {
            applied,
            taken: Some(taken),
        };
    }

    // …or join a batch with the jobs of other claims. The job that opens it is the leader, and calls the handler.
    let deadline = tokio::time::Instant::now() + attempt.left_to_wait(batching.limits.wait);
    let runs_alone = runs_alone || attempt.is_debounced_burst();
    let entry = Admission {
        group: (job.subscription, job.tenant_key, job.failures),
        bytes: part.bytes,
        deadline,
        runs_alone,
    };
    let done = attempt.update(
        &ready.result,
        Transition::Done,
        next_in_turn(worker, claim, turn_began),
    );

    let (reply, verdict) = oneshot::channel();
    let delivery = Arc::clone(&ready.delivery);
    let span = ready.span();
    let claimed_at = claim.made_at;
    let member = Member {
        part,
        job: job.clone(),
        delivery,
        span,
        claimed_at,
        done,
        reply,
    };

    let limits = limits_after(
        job.failures,
        job,
        batching.limits,
        &claim.active.handler.policy,
    );
    let open_batch = claim.active.batches.join(member, entry, &limits);
    let leading = async {
        if let Some(open_batch) = open_batch {
            Box::pin(attempt.lead(open_batch, batching)).await;
        }
    };

    let ((), applied) = tokio::join!(leading, attempt.follow(ready, verdict, memory, turn_began));
    Progress::single(applied)
}

impl Attempt<'_> {
    /// Waits for the leader's verdict, and stores it.
    async fn follow(
        &self,
        mut ready: PreparedJob<'_>,
        verdict: oneshot::Receiver<MemberResult>,
        memory: Option<Reserved>,
        turn_began: Instant,
    ) -> Option<Applied> {
        let Self {
            worker, claim, job, ..
        } = *self;
        match verdict.await {
            Ok(Some((ran, storing))) => {
                let attempt = Attempt {
                    started_at: ran.started_at,
                    ..*self
                };
                ready.record_call(ran);
                self.fail_if_no_longer_handled(&mut ready.result).await;
                self.end_span(&mut ready);
                drop((ready.delivery, memory));
                return attempt
                    .store_member(
                        ready.result,
                        storing,
                        next_in_turn(worker, claim, turn_began),
                    )
                    .await;
            }
            Ok(None) => Box::pin(requeue(worker, claim, job, Duration::ZERO)).await,
            // The leader was stopped, perhaps during the call.
            Err(_) => {
                Box::pin(unclaim_stopped(worker, claim, None)).await;
            }
        }
        None
    }

    /// Whether the job gets a batch of its own. A job that has crashed a worker may do so again, and must not
    /// take others with it. A probe is one job. The destination's answer to a command is that command's result.
    /// A test event marks its whole request as a test, so that request must have no real event.
    fn runs_alone(&self, delivery: &Delivery) -> bool {
        let Self { claim, job, .. } = *self;
        let wants_answer =
            claim.active.handler.kind == HandlerKind::Forward && delivery.is_command();
        job.rescues > 0 || claim.is_probe || wants_answer || delivery.facts.envelope.test
    }

    /// The wait counts from when the job became due, so that neither a backlog nor a busy key waits for each batch. But
    /// a rate limit hands out a backlog job by job, so there a job waits in full unless others wait for its lane.
    fn left_to_wait(&self, wait: Duration) -> Duration {
        let holds_up_others = self.job.shares_lane || self.claim.sequence == Sequence::Newest;
        if self.claim.active.handler.limit().is_some() && !holds_up_others {
            return wait;
        }
        wait.saturating_sub((Utc::now() - self.job.due).to_std().unwrap_or_default())
    }

    /// Ends an attempt that did not get as far as a batch.
    async fn conclude(&self, result: AttemptResult, turn_began: Instant) -> Option<Applied> {
        self.report_to_breaker(&result).await;
        let transition = self.decide(&result).await;
        self.record_metrics(&result, transition);
        let next = next_in_turn(self.worker, self.claim, turn_began);
        self.store_with_retries(result, transition, next).await
    }

    async fn store_member(
        &self,
        result: AttemptResult,
        storing: StoreAction,
        next: Option<&Job>,
    ) -> Option<Applied> {
        let Self { claim, job, .. } = *self;
        let _storing = claim.active.stages.enter(Stage::Storing);
        let transition = match storing {
            StoreAction::Shared { jitter } => job::decide_after_batch_failure(
                &self.outcome_for_retry(&result),
                job.failures.unsigned_abs(),
                &claim.active.handler.policy,
                jitter,
            ),
            StoreAction::Own | StoreAction::AlreadyStored(_) => self.decide(&result).await,
        };
        self.record_metrics(&result, transition);
        let StoreAction::AlreadyStored(applied) = storing else {
            return Box::pin(self.store_with_retries(result, transition, next)).await;
        };
        if applied.is_stored() {
            self.record_streak(&result.outcome, transition);
            self.notify_waiting_requests(None);
        }
        self.after_storing(Some(applied)).await
    }
}
