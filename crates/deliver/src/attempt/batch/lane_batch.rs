//! Makes a batch of a lane's running job and the jobs right behind it, so that one busy key gains from batches too.
//!
//! The jobs end in their order. A failure that one event may have caused halves the batch, and the jobs behind the one
//! that fails alone return to the queue. Each job has a claim of its own meanwhile (`store/sql/queue/lane_batches.rs`), so whatever
//! this module can't store is requeued by `unclaim::sweep` or by crash recovery.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hookgate_base::unpack::Packed;
use hookgate_config::Order;
use hookgate_store::database::{begin, single, with_timeout};
use hookgate_store::job::{DeadReason, Outcome, Transition};
use hookgate_store::outage;
use hookgate_store::sql::job_updates::{Applied, JobUpdate};
use hookgate_store::sql::queue::jobs::Job;
use hookgate_store::sql::queue::lane_batches;
use hookgate_store::sql::queue::lanes::{self, Sequence};
use hookgate_store::sql::requests::deliveries;
use hookgate_store::sql::{ClaimTarget, JobKey, LaneKey};

use super::lead::{may_split, shared_failure};
use super::ready::{PreparedJob, prepare};
use super::regroup::limits_after;
use super::{CallResult, StoreAction};
use crate::attempt::Attempt;
use crate::attempt::admit::{SLOT_WAIT, may_start, next_in_turn, requeue};
use crate::attempt::event;
use crate::attempt::expired::fail_if_expired;
use crate::attempt::payload::{MAX_SMALL_PAYLOAD_BYTES, Reserved, preserve_downstream_key};
use crate::claim::own_claims::InUse;
use crate::claim::unclaim::UnclaimReason;
use crate::handler::{Batch, Batching, Call, Part};
use crate::internal::*;
use crate::remote;

/// The jobs of a lane batch that have not ended, in order, and their parts.
pub(super) struct LaneBatch<'w> {
    pub(super) lane: LaneKey,
    pub(super) limits: Batch,
    pub(super) jobs: Vec<PreparedJob<'w>>,
    pub(super) parts: Vec<Part>,
}

impl<'w> Attempt<'w> {
    /// Returns how many of the lane's following jobs to add to this job's batch (at most `max_following`), and the
    /// batch's limits. The count is zero if the first jobs of all claimed lanes would make a larger batch, unless the
    /// jobs are a debounced burst.
    pub(super) fn plan_lane_batch(
        &self,
        max_following: usize,
        batching: &Batching,
    ) -> (usize, Batch) {
        let Self { claim, job, .. } = *self;
        let policy = &claim.active.handler.policy;
        let tried = self.next_job_attempts();
        let is_burst = self.is_debounced_burst();

        let runs_in_sequence =
            claim.sequence == Sequence::Received || claim.active.handler.order == Order::Object;

        // Crash recovery would mark a following job as dead without counting it in its lane.
        if !(runs_in_sequence || is_burst) || policy.rescues < 2 || (job.failures > 0 && tried == 0)
        {
            return (0, batching.limits);
        }

        // Only the first job of a lane batch counts a failure. The others remember it by their attempts.
        let failures = if tried == 0 {
            0
        } else {
            tried.max(job.attempt - 1)
        };
        let limits = limits_after(failures, job, batching.limits, policy);
        let next = claim.jobs.iter().take(max_following.min(limits.events - 1));
        let following = next
            .take_while(|job| job.attempt == tried && job.failures == 0 && job.elements.is_none())
            .count();
        let is_worthwhile = is_burst || following >= claim.active.slots.claimed();
        (if is_worthwhile { following } else { 0 }, limits)
    }

    /// Whether the job's batch is its key's burst, and so has no other key's events.
    pub(super) fn is_debounced_burst(&self) -> bool {
        self.claim.sequence == Sequence::Sorted
            && self.claim.active.handler.waiting.debounce.is_some()
    }

    /// How many attempts the claim's next job has had. All that are taken along have had as many.
    fn next_job_attempts(&self) -> i32 {
        self.claim.jobs.front().map_or(0, |job| job.attempt)
    }

    /// Runs this job, which is all that `batch` has so far, together with up to `following` more. Also returns how many
    /// of the claim's further jobs it has taken.
    pub(super) async fn run_lane_batch(
        &self,
        mut batch: LaneBatch<'w>,
        following: usize,
        turn_began: Instant,
        batching: &Batching,
    ) -> (Option<Applied>, usize) {
        let Self {
            worker, claim, job, ..
        } = *self;
        let slot = claim
            .active
            .slots
            .acquire_for(claim.endpoint_slots.as_deref(), SLOT_WAIT, &worker.stop)
            .await;
        let _memory = if slot.is_some() {
            self.add_following_jobs(&mut batch, following, batching)
                .await
        } else {
            None
        };

        let keys: Vec<JobKey> = batch.jobs.iter().map(|one| one.job.key()).collect();
        let own = |key: &JobKey| {
            worker
                .own_claims
                .register(claim.token.n, Some(ClaimTarget::Job(*key)))
        };
        let _in_use: Vec<InUse> = keys.iter().map(own).collect();
        let started = if slot.is_some() && may_start(worker, claim) {
            let started =
                with_timeout(worker.timeout(), self.start_lane_batch(&batch.lane, &keys)).await;
            outage::record_result("claim", &started);
            started.unwrap_or(0)
        } else {
            0
        };
        if started == 0 {
            requeue(worker, claim, job, Duration::ZERO).await;
            return (None, 0);
        }
        batch.jobs.truncate(started);
        batch.parts.truncate(started);
        let began = Instant::now();
        let applied = self.call_in_order(batch, turn_began, batching).await;
        claim.active.slots.record_run(began.elapsed());
        (applied, started - 1)
    }

    /// Adds the claim's next jobs for as long as they fit, and have a small payload and a part. Whichever does not is
    /// left as it is, and gets its own attempt in its turn. Returns the memory for their payloads.
    async fn add_following_jobs(
        &self,
        batch: &mut LaneBatch<'w>,
        following: usize,
        batching: &Batching,
    ) -> Option<Reserved> {
        let Self {
            worker,
            claim,
            started_at,
            ..
        } = *self;
        let (following, memory) = worker.memory.for_small_payloads(following)?;
        let handler = &claim.active.handler;
        let began = Instant::now();
        let jobs: Vec<&Job> = claim.jobs.iter().take(following).collect();
        let reading = async {
            deliveries::small_payloads(
                &mut *single(&worker.pool).await?,
                &jobs,
                MAX_SMALL_PAYLOAD_BYTES as i32,
            )
            .await
        };

        let rows = with_timeout(worker.timeout(), reading).await.ok()?;
        let mut bytes: usize = batch.parts.iter().map(|part| part.bytes).sum();
        for job in jobs {
            let job = Job {
                attempt: job.attempt + 1,
                ..job.clone()
            };
            let stored = rows
                .get(&job.delivery)
                .and_then(|row| row.open(&worker.data_keys));
            let Some(mut stored) = stored else { break };
            if Packed::from_stored(&stored.headers, &stored.body).is_some_and(|it| {
                it.size_up_to(MAX_SMALL_PAYLOAD_BYTES + 1) > MAX_SMALL_PAYLOAD_BYTES
            }) {
                break;
            }

            if (job.run, job.attempt) != (0, 1)
                && preserve_downstream_key(worker, &job, &mut stored)
                    .await
                    .is_err()
            {
                break;
            }

            let attempt = Attempt {
                worker,
                claim,
                job: &job,
                started_at,
            };
            let mut delivery = event::delivery(stored, &job, handler);
            if fail_if_expired(worker, &job, handler, &delivery)
                .await
                .is_err()
            {
                break;
            }
            if handler.fetches() {
                match Box::pin(attempt.fetch_object(delivery)).await {
                    Ok(with_object) => delivery = with_object,
                    Err(_) => break,
                }
            }

            delivery = claim.active.apply_hold_condition(delivery);
            if remote::has_history(&job, handler)
                && remote::add_history(worker, &job, &mut delivery)
                    .await
                    .is_err()
            {
                break;
            }

            if attempt.runs_alone(&delivery) || began.elapsed() > handler.timeout {
                break;
            }

            let (ready, part) = prepare(
                worker.tracer.as_ref(),
                &attempt,
                Arc::new(delivery),
                batching,
            )
            .await;
            let Some(part) = part.filter(|part| bytes + part.bytes <= batch.limits.bytes) else {
                break;
            };
            bytes += part.bytes;
            batch.jobs.push(ready);
            batch.parts.push(part);
        }
        Some(memory)
    }

    /// Returns how many of these jobs have started, counting the first.
    async fn start_lane_batch(&self, lane: &LaneKey, keys: &[JobKey]) -> sqlx::Result<usize> {
        let mut tx = begin(&self.worker.pool).await?;
        let token = self.claim.token;
        let is_held = lanes::lock_held(&mut tx, lane, token).await?;
        let started = if is_held {
            lane_batches::start(&mut tx, lane, keys, token, self.next_job_attempts()).await?
        } else {
            0
        };
        tx.commit().await.map(|()| started as usize)
    }

    /// Calls the handler until all jobs are done, or the first of those that are left has failed.
    async fn call_in_order(
        &self,
        mut batch: LaneBatch<'w>,
        turn_began: Instant,
        batching: &Batching,
    ) -> Option<Applied> {
        let Self { worker, claim, .. } = *self;
        let kind = claim.active.handler.kind;
        let following = batch.jobs.len() - 1;
        let began = Instant::now();
        let mut max_size = batch.jobs.len();
        let jitter = rand::random::<f64>();
        loop {
            let size = max_size.min(batch.jobs.len());
            let first = &batch.jobs[0];
            let call = Call::Many {
                batching,
                parts: &batch.parts[..size],
                is_half: max_size <= following && size > 1,
            };

            let mut result = self
                .call_batch(&first.job, &first.delivery, first.span(), call)
                .await;
            let transaction = result.transaction.take();
            let has_published = result.has_published;
            let mut ran = CallResult::new(result, self.started_at);
            let mut may_split = may_split(kind, &ran);
            if ran.outcome == Outcome::Ok {
                for (position, one) in batch.jobs[..size].iter_mut().enumerate() {
                    one.record_call(ran.for_job(position));
                    self.with_job(&one.job)
                        .fail_if_no_longer_handled(&mut one.result)
                        .await;
                }
                let to_retry = first_to_retry(&batch.jobs[..size]);
                let is_last = size == batch.jobs.len();
                let next = next_in_turn(worker, claim, turn_began).and(claim.jobs.get(following));
                let finished = to_retry.unwrap_or(size);
                let done = self.complete(&mut batch, finished, transaction, next).await;
                if has_published {
                    worker.wake.notify_outbox();
                }
                match done {
                    Ok(applied) if !applied.is_stored() => {
                        let why = "it was not stored, because a job of its batch was cancelled or taken over";
                        return self
                            .give_up(&batch, UnclaimReason::Interrupted(why), applied)
                            .await;
                    }
                    Ok(applied) if batch.jobs.is_empty() => {
                        return self.after_storing(Some(applied)).await;
                    }
                    Ok(_) if to_retry.is_some() => {
                        return self.finish_first(batch, StoreAction::Own, None).await;
                    }
                    Ok(_) if is_last => {
                        return self.finish_first(batch, StoreAction::Own, next).await;
                    }
                    Ok(_) if self.may_call_again(began) => continue,
                    Ok(_) => {
                        return self
                            .finish_first(batch, StoreAction::Shared { jitter }, None)
                            .await;
                    }
                    Err(error) => may_split = ran.did_not_commit(error, size),
                }
            }

            // The call or its commit failed. Try the first half, or store the failure and requeue the other jobs.
            let is_own_failure =
                size == 1 || matches!(ran.outcome, Outcome::Deferred { .. } | Outcome::Escaped);
            let ran = if size == 1 {
                ran
            } else {
                shared_failure(kind, ran, size)
            };
            batch.jobs[..size]
                .iter_mut()
                .for_each(|one| one.record_call(ran.clone()));
            if !is_own_failure && may_split && self.may_call_again(began) {
                max_size = size / 2;
                continue;
            }

            // Events that were only turned away can be taken along again.
            let tried =
                if matches!(ran.outcome, Outcome::Deferred { .. }) || ran.called == Some(false) {
                    1
                } else {
                    size
                };
            self.requeue_following(&mut batch, tried).await;
            let storing = if is_own_failure {
                StoreAction::Own
            } else {
                StoreAction::Shared { jitter }
            };
            return self.finish_first(batch, storing, None).await;
        }
    }

    /// Stores the end of the first job as that of any job in a lane, which ends the claim unless `next` starts.
    async fn finish_first(
        &self,
        mut batch: LaneBatch<'w>,
        storing: StoreAction,
        next: Option<&Job>,
    ) -> Option<Applied> {
        self.requeue_following(&mut batch, 1).await;
        let mut first = batch.jobs.pop()?;
        self.end_span(&mut first);
        Attempt {
            job: &first.job,
            ..*self
        }
        .store_member(first.result, storing, next)
        .await
    }

    /// Ends the attempts of all jobs but the first. The first `tried` were in the call that failed. A job keeps no
    /// attempt unless it is one of these or may have had an effect. None counts a failure, because each
    /// will still be tried as the lane's first job.
    async fn requeue_following(&self, batch: &mut LaneBatch<'w>, tried: usize) {
        let mut updates = Vec::new();
        for (n, mut one) in (1..).zip(batch.jobs.split_off(1)) {
            let key = one.job.key();
            let token = self.claim.token;
            updates.push(if n < tried || one.result.called == Some(true) {
                let has_escaped = one.result.outcome == Outcome::Escaped;
                let to = if has_escaped {
                    Transition::Dead(DeadReason::TransactionEscaped)
                } else {
                    Transition::Interrupted
                };
                self.observe(&mut one, to);
                self.update_keeping_lane(&one, to)
            } else {
                UnclaimReason::NotStarted(Duration::ZERO).update(
                    ClaimTarget::Job(key),
                    token,
                    Some(key),
                )
            });
        }
        self.store_all_with_retries(&batch.lane, &updates).await;
    }

    /// Requeues all jobs that are left, and ends the claim.
    async fn give_up(
        &self,
        batch: &LaneBatch<'w>,
        reason: UnclaimReason,
        applied: Applied,
    ) -> Option<Applied> {
        let keys = batch.jobs.iter().map(|one| one.job.key());
        let updates: Vec<JobUpdate> = keys
            .map(|key| reason.update(ClaimTarget::Job(key), self.claim.token, Some(key)))
            .collect();
        self.store_all_with_retries(&batch.lane, &updates).await;
        self.after_storing(Some(applied)).await
    }
}

/// The position of the first job that the application no longer handles, and that no later job of the call has overtaken.
fn first_to_retry(jobs: &[PreparedJob<'_>]) -> Option<usize> {
    let last_success = jobs
        .iter()
        .rposition(|one| one.result.outcome == Outcome::Ok);
    (last_success.unwrap_or(0)..jobs.len())
        .find(|position| jobs[*position].result.outcome == Outcome::NoLongerHandled)
}
