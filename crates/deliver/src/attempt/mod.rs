//! Runs the jobs of a claim, one attempt after another. `run_attempt` shows the steps of an attempt in order: admit
//! the job, run its handler, report to the circuit breaker, decide the job's next state, and store that.
//!
//! Two types in `store/job.rs` describe the result: an `Outcome` says how the attempt ended, and a `Transition` says
//! what becomes of the job.
//!
//! Rarely needed futures are boxed to keep each claim's future small, because spawning a task copies that future.

mod admit;
mod batch;
mod cause;
mod commit_alone;
mod decide;
pub(crate) mod event;
pub(crate) mod expired;
mod fast_commit;
pub mod fetch;
mod interrupt;
mod job_update;
mod no_longer_handled;
mod observe;
pub(crate) mod payload;
mod pulled;
pub(crate) mod response_times;
mod run;
pub(crate) mod savepoints;
mod span;
mod split;
mod store_result;
pub(crate) mod streaks;
pub(crate) mod unchanged;
mod unfinished_requests;
mod unknown_types;
pub(crate) mod update_queues;

use std::time::Instant;

use chrono::{DateTime, Utc};

use super::Worker;
use super::claim::Claim;
pub(super) use admit::may_start;
use admit::{admit, next_in_turn};
pub(super) use batch::OpenBatches;
use hookgate_store::job::Transition;
use hookgate_store::sql::job_updates::Applied;
use hookgate_store::sql::queue::jobs::Job;
use hookgate_store::sql::requests::deliveries::PayloadRow;
pub use run::AttemptResult;

/// An attempt that has begun.
pub struct Attempt<'a> {
    pub worker: &'a Worker,
    pub claim: &'a Claim,
    pub job: &'a Job,
    pub started_at: DateTime<Utc>,
}

/// Runs the claim's jobs in sequence until all are done or one fails. Stops early if the time slice `lane_turn`
/// expires, the worker shuts down, an operator pauses the subscription, or the claim is lost.
///
/// Returns whether the claim is known to have left no job behind.
pub(super) async fn run_claim(worker: &Worker, claim: &mut Claim) -> bool {
    if let Some(batching) = claim.active.handler.batching.clone() {
        Box::pin(batch::run_claim(worker, claim, &batching)).await;
        return false;
    }
    let turn_began = Instant::now();
    while let Some(job) = claim.jobs.pop_front() {
        let payload = claim.payload.take();
        match run_attempt(worker, claim, &job, payload, turn_began).await {
            // The statement that stored this job's result has also started the next job.
            Some(Applied::Next(started, next_payload)) => {
                claim.payload = Some(next_payload);
                if let Some(next) = claim.jobs.front_mut() {
                    next.started(started);
                }
            }
            Some(Applied::Emptied) => return true,
            _ => return false,
        }
    }
    false
}

/// Makes one attempt in this process. Returns `None` if the job did not start, or if its result could not be stored.
async fn run_attempt(
    worker: &Worker,
    claim: &Claim,
    job: &Job,
    payload: Option<PayloadRow>,
    turn_began: Instant,
) -> Option<Applied> {
    let admitted = admit(worker, claim, job, payload).await?;
    let attempt = Attempt {
        worker,
        claim,
        job,
        started_at: Utc::now(),
    };
    let (result, _until_stored) = attempt.run(admitted).await;
    if result.is_interrupted {
        Box::pin(attempt.conclude_interrupted(result)).await;
        return None;
    }
    attempt.report_to_breaker(&result).await;
    attempt.record_endpoint_health(&result);
    let transition = attempt.decide(&result).await;
    attempt.record_metrics(&result, transition);

    // If this job failed and lets the next one pass, that one gets a new turn, however long this attempt took.
    let lets_next_pass = matches!(transition, Transition::RetryAside { .. });
    let turn_began = if lets_next_pass {
        Instant::now()
    } else {
        turn_began
    };
    let next = next_in_turn(worker, claim, turn_began);
    attempt.store_with_retries(result, transition, next).await
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The future must stay small: it is copied into a new task up to ten thousand times a second.
    #[test]
    fn run_claim_future_is_smaller_than_8_kb() {
        fn size<'a, F: Future>(_: impl FnOnce(&'a Worker, &'a mut Claim) -> F) -> usize {
            size_of::<F>()
        }
        let size = size(run_claim);
        assert!(size < 8 * 1024, "{size} bytes");
    }
}
