//! Makes a batch of a lane's running job and the jobs right behind it, so that one busy key gains from batches too.
//!
//! The jobs end in their order. A failure that one event may have caused halves the batch, and the jobs behind the one
//! that fails alone return to the queue. Each job has a claim of its own meanwhile (`store/sql/queue/lane_batches.rs`), so whatever
//! this module can't store is requeued by `unclaim::sweep` or by crash recovery.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hookgate_base::unpack::Packed;
use hookgate_store::database::{begin, single, with_timeout};
use hookgate_store::job::{Death, Outcome, Transition};
use hookgate_store::outage;
use hookgate_store::sql::job_updates::{Applied, JobUpdate};
use hookgate_store::sql::queue::jobs::Job;
use hookgate_store::sql::queue::lane_batches;
use hookgate_store::sql::queue::lanes::{self, Sequence};
use hookgate_store::sql::requests::deliveries;
use hookgate_store::sql::{ClaimTarget, JobKey, LaneKey};

use super::lead::{for_all, may_split};
use super::ready::{Ready, prepare};
use super::regroup::limits_after;
use super::{Ran, Storing};
use crate::attempt::Attempt;
use crate::attempt::admit::{SLOT_WAIT, may_start, next_in_turn, requeue};
use crate::attempt::event;
use crate::attempt::payload::{Reserved, SMALL, keep_first_key};
use crate::claim::own_claims::InUse;
use crate::claim::unclaim::UnclaimReason;
use crate::handler::{Batch, Batching, Call, Part};
use crate::remote;

/// The jobs of a stretch that have not ended, in order, and their parts.
pub(super) struct Stretch<'w> {
    pub(super) lane: LaneKey,
    pub(super) limits: Batch,
    pub(super) jobs: Vec<Ready<'w>>,
    pub(super) parts: Vec<Part>,
}

impl<'w> Attempt<'w> {
    /// How many of the claim's further jobs to take along, at most `max_following`, and within which limits. None if the first
    /// jobs of all claimed lanes make the larger batch.
    pub(super) fn to_take_along(
        &self,
        max_following: usize,
        batching: &Batching,
    ) -> (usize, Batch) {
        let Self { claim, job, .. } = *self;
        let policy = &claim.active.handler.policy;
        let tried = self.tried_behind();
        let is_burst = self.is_of_burst();
        // Crash recovery would mark a following job as dead without counting it in its lane.
        if claim.sequence != Sequence::Received && !is_burst
            || policy.rescues < 2
            || (job.failures > 0 && tried == 0)
        {
            return (0, batching.limits);
        }
        // Only the first job of a stretch counts a failure. The others remember it by their attempts.
        let failures = if tried == 0 {
            0
        } else {
            tried.max(job.attempt - 1)
        };
        let limits = limits_after(failures, job, batching.limits, policy);
        let next = claim.jobs.iter().take(max_following.min(limits.events - 1));
        let behind = next
            .take_while(|job| job.attempt == tried && job.failures == 0 && job.elements.is_none())
            .count();
        let is_worthwhile = is_burst || behind >= claim.active.slots.claimed();
        (if is_worthwhile { behind } else { 0 }, limits)
    }

    /// Whether the job's batch is its key's burst, and so has no other key's events.
    pub(super) fn is_of_burst(&self) -> bool {
        self.claim.sequence == Sequence::Sorted
            && self.claim.active.handler.waiting.debounce.is_some()
    }

    /// How many attempts the claim's next job has had. All that are taken along have had as many.
    fn tried_behind(&self) -> i32 {
        self.claim.jobs.front().map_or(0, |job| job.attempt)
    }

    /// Runs this job, which is all that `stretch` has so far, together with up to `behind` more. Also returns how many
    /// of the claim's further jobs it has taken.
    pub(super) async fn run_stretch(
        &self,
        mut stretch: Stretch<'w>,
        behind: usize,
        turn_began: Instant,
        batching: &Batching,
    ) -> (Option<Applied>, usize) {
        let Self {
            worker, claim, job, ..
        } = *self;
        let slot = claim
            .active
            .slots
            .acquire_for(claim.own_slots.as_deref(), SLOT_WAIT, &worker.stop)
            .await;
        let _memory = if slot.is_some() {
            self.take_along(&mut stretch, behind, batching).await
        } else {
            None
        };
        let keys: Vec<JobKey> = stretch.jobs.iter().map(|one| one.job.key()).collect();
        let own = |key: &JobKey| {
            worker
                .own_claims
                .register(claim.token.n, Some(ClaimTarget::Job(*key)))
        };
        let _in_use: Vec<InUse> = keys.iter().map(own).collect();
        let started = if slot.is_some() && may_start(worker, claim) {
            let started =
                with_timeout(worker.timeout(), self.start_stretch(&stretch.lane, &keys)).await;
            outage::noted("claim", &started);
            started.unwrap_or(0)
        } else {
            0
        };
        if started == 0 {
            requeue(worker, claim, job, Duration::ZERO).await;
            return (None, 0);
        }
        stretch.jobs.truncate(started);
        stretch.parts.truncate(started);
        let began = Instant::now();
        let applied = self.call_in_order(stretch, turn_began, batching).await;
        claim.active.slots.note_run(began.elapsed());
        (applied, started - 1)
    }

    /// Adds the claim's next jobs for as long as they fit, and have a small payload and a part. Whichever does not is
    /// left as it is, and gets its own attempt in its turn. Returns the memory for their payloads.
    async fn take_along(
        &self,
        stretch: &mut Stretch<'w>,
        behind: usize,
        batching: &Batching,
    ) -> Option<Reserved> {
        let Self {
            worker,
            claim,
            started_at,
            ..
        } = *self;
        let (behind, memory) = worker.memory.for_small_payloads(behind)?;
        let handler = &claim.active.handler;
        let began = Instant::now();
        let jobs: Vec<&Job> = claim.jobs.iter().take(behind).collect();
        let reading = async {
            deliveries::small_payloads(&mut *single(&worker.pool).await?, &jobs, SMALL as i32).await
        };
        let rows = with_timeout(worker.timeout(), reading).await.ok()?;
        let mut bytes: usize = stretch.parts.iter().map(|part| part.bytes).sum();
        for job in jobs {
            let job = Job {
                attempt: job.attempt + 1,
                ..job.clone()
            };
            let stored = rows
                .get(&job.delivery)
                .and_then(|row| row.open(&worker.data_keys));
            let Some(mut stored) = stored else { break };
            if Packed::from_stored(&stored.headers, &stored.body)
                .is_some_and(|it| it.size_up_to(SMALL + 1) > SMALL)
            {
                break;
            }
            if (job.run, job.attempt) != (0, 1)
                && keep_first_key(worker, &job, &mut stored).await.is_err()
            {
                break;
            }
            let mut delivery = claim
                .active
                .under_hold_in_force(event::delivery(stored, &job, handler));
            if remote::has_history(&job, handler)
                && remote::add_history(worker, &job, &mut delivery)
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
            let Some(part) = part.filter(|part| bytes + part.bytes <= stretch.limits.bytes) else {
                break;
            };
            bytes += part.bytes;
            stretch.jobs.push(ready);
            stretch.parts.push(part);
        }
        Some(memory)
    }

    /// Returns how many of these jobs have started, counting the first.
    async fn start_stretch(&self, lane: &LaneKey, keys: &[JobKey]) -> sqlx::Result<usize> {
        let mut tx = begin(&self.worker.pool).await?;
        let token = self.claim.token;
        let is_held = lanes::lock_held(&mut tx, lane, token).await?;
        let started = if is_held {
            lane_batches::start(&mut tx, lane, keys, token, self.tried_behind()).await?
        } else {
            0
        };
        tx.commit().await.map(|()| started as usize)
    }

    /// Calls the handler until all jobs are done, or the first of those that are left has failed.
    async fn call_in_order(
        &self,
        mut stretch: Stretch<'w>,
        turn_began: Instant,
        batching: &Batching,
    ) -> Option<Applied> {
        let Self { worker, claim, .. } = *self;
        let kind = claim.active.handler.kind;
        let behind = stretch.jobs.len() - 1;
        let began = Instant::now();
        let mut max_size = stretch.jobs.len();
        let jitter = rand::random::<f64>();
        loop {
            let size = max_size.min(stretch.jobs.len());
            let first = &stretch.jobs[0];
            let call = Call::Many {
                batching,
                parts: &stretch.parts[..size],
                is_half: max_size <= behind && size > 1,
            };
            let mut result = self
                .call_batch(&first.job, &first.delivery, first.span(), call)
                .await;
            let transaction = result.transaction.take();
            let has_published = result.has_published;
            let mut ran = Ran::new(result, self.started_at);
            let mut may_split = may_split(kind, &ran);
            if ran.outcome == Outcome::Ok {
                for (position, one) in stretch.jobs[..size].iter_mut().enumerate() {
                    one.note(ran.for_job(position));
                }
                let is_last = size == stretch.jobs.len();
                let next = next_in_turn(worker, claim, turn_began).and(claim.jobs.get(behind));
                let done = self.complete(&mut stretch, size, transaction, next).await;
                if has_published {
                    worker.wake.notify_outbox();
                }
                match done {
                    Ok(applied) if !applied.is_stored() => {
                        let why = "it was not stored, because a job of its batch was cancelled or taken over";
                        return self
                            .give_up(&stretch, UnclaimReason::Interrupted(why), applied)
                            .await;
                    }
                    Ok(applied) if stretch.jobs.is_empty() => {
                        return self.after_storing(Some(applied)).await;
                    }
                    Ok(_) if is_last => return self.end_first(stretch, Storing::Own, next).await,
                    Ok(_) if self.may_go_on(began) => continue,
                    Ok(_) => {
                        return self
                            .end_first(stretch, Storing::Shared { jitter }, None)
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
                for_all(kind, ran, size)
            };
            stretch.jobs[..size]
                .iter_mut()
                .for_each(|one| one.note(ran.clone()));
            if !is_own_failure && may_split && self.may_go_on(began) {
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
            self.put_back(&mut stretch, tried).await;
            let storing = if is_own_failure {
                Storing::Own
            } else {
                Storing::Shared { jitter }
            };
            return self.end_first(stretch, storing, None).await;
        }
    }

    /// Stores the end of the first job as that of any job in a lane, which ends the claim unless `next` starts.
    async fn end_first(
        &self,
        mut stretch: Stretch<'w>,
        storing: Storing,
        next: Option<&Job>,
    ) -> Option<Applied> {
        self.put_back(&mut stretch, 1).await;
        let mut first = stretch.jobs.pop()?;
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
    async fn put_back(&self, stretch: &mut Stretch<'w>, tried: usize) {
        let mut updates = Vec::new();
        for (n, mut one) in (1..).zip(stretch.jobs.split_off(1)) {
            let key = one.job.key();
            let token = self.claim.token;
            updates.push(if n < tried || one.result.called == Some(true) {
                let has_escaped = one.result.outcome == Outcome::Escaped;
                let to = if has_escaped {
                    Transition::Dead(Death::TransactionEscaped)
                } else {
                    Transition::Interrupted
                };
                self.observe(&mut one, to);
                self.by_own_claim(&one, to)
            } else {
                UnclaimReason::NotStarted(Duration::ZERO).update(
                    ClaimTarget::Job(key),
                    token,
                    Some(key),
                )
            });
        }
        self.insist(&stretch.lane, &updates).await;
    }

    /// Requeues all jobs that are left, and ends the claim.
    async fn give_up(
        &self,
        stretch: &Stretch<'w>,
        reason: UnclaimReason,
        applied: Applied,
    ) -> Option<Applied> {
        let keys = stretch.jobs.iter().map(|one| one.job.key());
        let updates: Vec<JobUpdate> = keys
            .map(|key| reason.update(ClaimTarget::Job(key), self.claim.token, Some(key)))
            .collect();
        self.insist(&stretch.lane, &updates).await;
        self.after_storing(Some(applied)).await
    }
}
