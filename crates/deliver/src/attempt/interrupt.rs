//! Ends the attempt of a handler that runs a program, when the worker shuts down or has lost the claim.
//!
//! Other handlers are dropped at shutdown, and run to their end after a lost claim. A program may run for minutes, must
//! have ended before its job is requeued, and has printed what an operator wants to read.

use std::time::Duration;

use hookgate_store::breaker::HealthReport;
use hookgate_store::database::{query, with_timeout};
use hookgate_store::outage;
use hookgate_store::sql::admin::cancel;
use hookgate_store::sql::queue::workers;

use super::{Attempt, AttemptResult};
use crate::claim::unclaim::unclaim_stopped;
use crate::handler::Interruption;

/// How often a running program's claim is looked up.
const CLAIM_POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Attempt<'_> {
    /// Waits for `running`, and asks it to end early if there is a reason.
    pub(super) async fn watch<T>(
        &self,
        running: impl Future<Output = T>,
        interruption: &Interruption,
    ) -> T {
        let watching = async {
            self.worker
                .abort
                .run_until_cancelled(self.claim_is_lost())
                .await;
            interruption.request();
            std::future::pending::<T>().await
        };
        tokio::select! {
            biased;
            ended = watching => ended,
            ended = running => ended,
        }
    }

    /// Returns when the database says so, as after `jobs cancel --running`. An outage stops no program.
    async fn claim_is_lost(&self) {
        let Self { worker, claim, .. } = *self;
        loop {
            tokio::time::sleep(CLAIM_POLL_INTERVAL).await;
            let check = query(&worker.pool, async |conn| {
                workers::holds(conn, claim.target, claim.token).await
            });
            if matches!(with_timeout(worker.timeout(), check).await, Ok(false)) {
                return;
            }
        }
    }

    /// Requeues the job unless its claim is lost, and keeps what the program printed.
    pub(super) async fn conclude_interrupted(&self, result: AttemptResult) {
        let Self {
            worker, claim, job, ..
        } = *self;
        let handler = &claim.active.handler;
        let output = result
            .output
            .map(|text| worker.data_keys.seal_whole_text(job.delivery, &text));
        if unclaim_stopped(worker, claim, output.clone()).await != Some(false) {
            return;
        }
        tracing::warn!(
            handler = %handler.name, delivery = %job.delivery,
            "attempt.fenced: the claim was lost meanwhile, so the program was stopped"
        );
        if let Some(output) = output {
            let keeping = query(&worker.pool, async |conn| {
                cancel::store_output(conn, job, &output).await
            });
            outage::record_result("hand_back", &with_timeout(worker.timeout(), keeping).await);
        }

        if let Some(name) = &handler.breaker {
            worker
                .breakers
                .report(name, claim.caller(), HealthReport::Unclear)
                .await;
        }
    }
}
