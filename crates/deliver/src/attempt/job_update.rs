//! Describes how an attempt changes the rows of its job and its lane, as a [`JobUpdate`]. This module does no I/O.

use hookgate_config::Order;
use hookgate_store::job::{self, LaneTransition, Outcome, Transition};
use hookgate_store::sql::ClaimTarget;
use hookgate_store::sql::job_updates::{
    AttemptRow, JobFailure, JobUpdate, NextJob, Rank, VersionWatermark,
};
use hookgate_store::sql::queue::jobs::Job;
use hookgate_store::sql::queue::lanes::Sequence;

use super::cause::cause;
use super::{Attempt, AttemptResult, payload};

impl Attempt<'_> {
    /// Builds the update. `next` is the claim's next job, which the update starts if the transition allows that.
    pub(super) fn update(
        &self,
        result: &AttemptResult,
        transition: Transition,
        next: Option<&Job>,
    ) -> JobUpdate {
        let Self { claim, job, .. } = *self;
        JobUpdate {
            target: claim.target,
            token: claim.token,
            job: Some((job.key(), transition)),
            dead_error: self.dead_error(result, transition),
            failure: self.failure(result, transition),
            attempt: self.attempt_row(result),
            lane: self.lane_transition(result, transition),
            by_object: claim.active.handler.order == Order::Object,
            mark: self.new_watermark(result, transition),
            next: match next {
                Some(next) if self.starts_next_job(transition) => Some(self.next_job(next)),
                _ => None,
            },
        }
    }

    /// The error that operators see if the job is now dead, in its stored form.
    fn dead_error(&self, result: &AttemptResult, transition: Transition) -> Option<String> {
        let Transition::Dead(reason) = transition else {
            return None;
        };
        let text = reason.error_text(result.error.as_deref())?;
        Some(self.worker.data_keys.seal_text(self.job.delivery, &text))
    }

    /// Why the attempt failed, if it did, and how soon the job may be retried once its handler has recovered.
    fn failure(&self, result: &AttemptResult, transition: Transition) -> Option<Box<JobFailure>> {
        let handler = &self.claim.active.handler;
        let cause = cause(result, handler)?;
        let earliest_retry = if handler.recovers_from_outages() {
            job::earliest_retry(&self.outcome_for_retry(result), transition, &handler.policy)
        } else {
            None
        };
        Some(Box::new(JobFailure {
            cause,
            earliest_retry,
        }))
    }

    /// The row for the table `attempts`. A job that was held before its handler ran gets none.
    fn attempt_row(&self, result: &AttemptResult) -> Option<AttemptRow> {
        if matches!(result.outcome, Outcome::Held { tried: false, .. }) {
            return None;
        }

        let keys = &self.worker.data_keys;
        let delivery = self.job.delivery;
        let transformed = result.transformed.as_ref();
        Some(AttemptRow {
            outcome: result.outcome.as_str(),
            started_at: Some(self.started_at),
            status: result.status,
            called: result.called,
            ended_by_signal: result.exit.is_some_and(|exit| exit.code().is_none()),
            error: result
                .error
                .as_deref()
                .map(|text| keys.seal_text(delivery, text)),
            script: transformed.map(|transformed| transformed.script.id),
            sent: transformed.and_then(|transformed| transformed.sent),
            output: result
                .output
                .as_deref()
                .map(|text| keys.seal_whole_text(delivery, text)),
        })
    }

    fn lane_transition(&self, result: &AttemptResult, transition: Transition) -> LaneTransition {
        let claim = self.claim;
        match claim.target {
            // The handler has not failed, so the lane does not halt.
            ClaimTarget::Lane(_) if result.outcome == Outcome::Expired => LaneTransition::Continues,
            ClaimTarget::Lane(_) => {
                let is_latest = claim.sequence == Sequence::Newest;
                let on_failure = claim.active.handler.policy.on_failure;
                let lane = job::decide_lane(transition, is_latest, on_failure);
                match (transition, lane, self.time_to_finish(result)) {
                    (Transition::Dead(_), LaneTransition::Continues, Some(wait)) => {
                        LaneTransition::Waits(wait)
                    }
                    _ => lane,
                }
            }
            ClaimTarget::Job(_) => LaneTransition::KeepsPosition,
        }
    }

    /// The job's version, if the lane must remember it as handled.
    fn new_watermark(
        &self,
        result: &AttemptResult,
        transition: Transition,
    ) -> Option<VersionWatermark> {
        let is_handled = transition == Transition::Done && result.outcome != Outcome::Unhandled;
        // A job that is retried outside its lane can't raise the lane's watermark later, so it does that now.
        let leaves_lane = self.claim.sequence == Sequence::Sorted
            && matches!(transition, Transition::RetryOutside { .. });
        if is_handled || leaves_lane {
            self.claim.watermark(self.job)
        } else {
            None
        }
    }

    /// Whether the claim goes on with its next job after this transition.
    fn starts_next_job(&self, transition: Transition) -> bool {
        let claim = self.claim;
        match transition {
            // A circuit breaker's probe ends with its first success.
            Transition::Done => !claim.is_probe,
            // The next job passes the failed one at once. If the application were fixed in between, the two would run
            // out of order without need. A handler that takes batches chooses its next jobs itself.
            Transition::RetryAside { .. } => {
                claim.is_probe || claim.active.handler.batching.is_none()
            }
            _ => false,
        }
    }

    fn next_job(&self, next: &Job) -> NextJob {
        NextJob {
            key: next.key(),
            rank: Rank::First,
            max_payload_bytes: Some(payload::size_limit(self.worker, 0)),
        }
    }
}
