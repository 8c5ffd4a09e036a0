//! Ends an attempt that a pull worker ran, and has reported through the API (`pull_workers.rs`).

use hookgate_store::breaker::{Availability, Caller, Failure, HealthReport};
use hookgate_store::job::Outcome;

use super::store_result::NotStored;
use super::{Attempt, AttemptResult};

impl Attempt<'_> {
    /// Stores the result, and then tells the circuit breaker and the metrics. Returns `false` if the claim was lost.
    ///
    /// The result is stored first, because a report that comes late or twice must count for nothing. A database error
    /// is not retried here, because the pull worker repeats a report that fails.
    pub(crate) async fn conclude_pulled(&self, mut result: AttemptResult) -> sqlx::Result<bool> {
        self.fail_if_no_longer_handled(&mut result).await;
        let transition = self.decide(&result).await;
        match self.store(&result, transition, None, None).await {
            Ok(applied) if applied.is_stored() => {}
            Err(NotStored::Database(error)) => return Err(error),
            Ok(_) | Err(NotStored::Escaped) => return Ok(false),
        }
        if !result.messages.is_empty() {
            self.worker.wake.notify_outbox();
        }
        self.report_pulled_to_breaker(&result).await;
        self.record_metrics(&result, transition);

        // The next job in the lane may be ready now.
        self.worker.wake.hint(self.job.queue_of_lane());
        self.worker.wake.notify();
        Ok(true)
    }

    /// A pull worker reports no HTTP status, and may report to another gateway than the one that granted its claim. So
    /// any report may be that of the probe while the breaker is not closed.
    async fn report_pulled_to_breaker(&self, result: &AttemptResult) {
        let Some(name) = &self.claim.active.handler.breaker else {
            return;
        };
        let report = match result.outcome {
            Outcome::Failed { .. } if !result.is_handler_failure => {
                self.with_failure_details(result, HealthReport::Failed(Failure::default()))
            }
            Outcome::NoLongerHandled => HealthReport::Succeeded,
            // No worker has seen the job.
            Outcome::Held { .. } => HealthReport::Unclear,
            _ if result.called == Some(false) => HealthReport::Unclear,
            _ => HealthReport::Succeeded,
        };
        let breakers = &self.worker.breakers;
        breakers.refresh().await;
        let is_probe = breakers.availability(name) != Availability::Closed;
        breakers
            .report(
                name,
                Caller {
                    is_probe,
                    ..self.claim.caller()
                },
                report,
            )
            .await;
    }
}
