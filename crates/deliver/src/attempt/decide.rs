//! Decides a job's next state. `store/job.rs` has the rules, and this module adds the facts that few jobs need, and that
//! cost a query. If such a query fails, the job stays alive and its lane keeps its order until the next attempt.

use std::time::Duration;

use chrono::Utc;
use hookgate_config::{GIVE_UP_AFTER, Order};
use hookgate_store::database::{query, with_timeout};
use hookgate_store::job::{self, DeadReason, History, Transition};
use hookgate_store::sql::config::configuration;
use hookgate_store::sql::ordering::passed;
use hookgate_store::sql::queue::lanes::Sequence;

use super::cause::cause;
use super::{Attempt, AttemptResult};

impl Attempt<'_> {
    pub(super) async fn decide(&self, result: &AttemptResult) -> Transition {
        let handler = &self.claim.active.handler;
        let jitter = rand::random();
        let outcome = self.outcome_for_retry(result);
        let mut history = self.history();
        let mut transition = job::decide(&outcome, history, &handler.policy, jitter);

        // The time for which the handler was down does not count towards the default `give_up_after`.
        let out_of_time = Transition::Dead(DeadReason::GivenUp {
            after: GIVE_UP_AFTER,
        });
        if transition == out_of_time && handler.recovers_from_outages() {
            let failing = history.failing.unwrap_or_default();
            let time_down = with_timeout(self.worker.timeout(), Box::pin(self.time_down(failing)));
            history.failing = Some(failing.saturating_sub(time_down.await.unwrap_or(failing)));
            transition = job::decide(&outcome, history, &handler.policy, jitter);
        }

        // Whether later jobs of the lane may pass a failed job also depends on how the handler's other jobs fare.
        match transition {
            Transition::RetryAside { wait } if !Box::pin(self.may_be_passed(result)).await => {
                Transition::Retry { wait }
            }
            Transition::Retry { wait }
                if Box::pin(self.is_overdue_unknown_type(result, history, wait)).await =>
            {
                Transition::RetryAside { wait }
            }
            transition => transition,
        }
    }

    fn history(&self) -> History {
        let Self { claim, job, .. } = self;
        History {
            failures: job.failures.unsigned_abs(),
            snoozed: from_millis(job.snoozed_ms),
            failing: job.failing_ms.map(from_millis),
            in_lane: job.lane.is_some(),
            latest: claim.sequence == Sequence::Newest,
            by_record: job.lane.is_some() && claim.active.handler.order == Order::Object,
        }
    }

    /// How long the job has been failing by now. It is zero for its first failure.
    pub(super) fn failing_for(&self) -> Duration {
        let this_attempt = (Utc::now() - self.started_at).to_std().unwrap_or_default();
        match self.history().failing {
            Some(before) => before.saturating_add(this_attempt),
            None => Duration::ZERO,
        }
    }

    /// How long the handler was down during the last `failing`. Returns zero once the job has failed for as long as its
    /// payload is retained, so that outages don't keep a job for ever.
    async fn time_down(&self, failing: Duration) -> sqlx::Result<Duration> {
        let Self { worker, job, .. } = *self;
        let limits = query(&worker.pool, async |conn| configuration::limits(conn).await).await?;
        let retention_ms = limits.get(&format!("retention.{}", job.retention));
        if retention_ms.is_some_and(|ms| job.failing_ms >= Some(ms)) {
            return Ok(Duration::ZERO);
        }

        let handler = &self.claim.active.handler.name;
        worker.outages.time_down(handler, failing).await
    }

    /// Whether later jobs may pass this one, which has used up `block_for`.
    async fn may_be_passed(&self, result: &AttemptResult) -> bool {
        let Self {
            worker, claim, job, ..
        } = *self;
        let handler = &claim.active.handler;
        let Some(cause) = cause(result, handler).filter(|_| handler.recovers_from_outages()) else {
            return true;
        };

        // The handler works for other jobs if it has succeeded since this job began to fail. `handler_succeeded_at` was
        // copied when the job was claimed, so it leaves out successes during this attempt. Those prove nothing about
        // this job: the handler may have been fixed while this attempt's request hung.
        let succeeded_at = claim.handler_succeeded_at;
        let works_for_others = succeeded_at.is_some_and(|at| at.elapsed() < self.failing_for());
        let count_others = query(&worker.pool, async |conn| {
            passed::other_failing_jobs(conn, job).await
        });
        let others = with_timeout(worker.timeout(), count_others).await;
        others.is_ok_and(|others| cause.may_be_passed(works_for_others, others))
    }
}

fn from_millis(milliseconds: i64) -> Duration {
    Duration::from_millis(milliseconds.unsigned_abs())
}
