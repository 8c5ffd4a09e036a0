//! Executes operators' actions in the model-based test, such as pausing a handler or approving a job.

use super::{Key, Operation, Violation, World, text};
use hookgate_operations::approval::{self, Decision};
use hookgate_operations::lanes::{self, LaneError};
use hookgate_operations::pauses;
use hookgate_store::sql::queue::pauses::Scope;

impl World<'_> {
    pub(super) async fn pause_handler(&mut self, pauses: bool) -> Result<bool, Violation> {
        if self.reference.paused == pauses {
            return Ok(false);
        }
        let (pool, scope) = (&self.fixture.pool, Scope::Handler("ordered"));
        let done = match pauses {
            true => pauses::pause(pool, scope, None, None, "model").await,
            false => pauses::resume(pool, scope, "model").await,
        };
        if !done.map_err(text)?.changed {
            return Err(format!("pause: nothing changed by {pauses}"));
        }
        // Notify the workers, as the admin API does. They then reload the registry to see the change.
        self.fixture.wakes[0].notify();
        for process in &mut self.processes {
            process.read_registry().await?;
        }
        self.reference.paused = pauses;
        self.reference.ledger.hit(if pauses {
            "handler paused"
        } else {
            "handler resumed"
        });
        Ok(true)
    }

    pub(super) fn judge_act(
        &mut self,
        key: Key,
        act: lanes::LaneAction,
        left: Result<i64, LaneError>,
    ) -> Result<(), Violation> {
        let found = match left {
            Err(LaneError::Database(error)) => return Err(text(error)),
            found => found.map(|left| left as usize).map_err(text),
        };
        let meant = self.reference.act(key, act).map_err(text);
        if found.is_err() {
            self.reference.ledger.hit("an operator was refused");
        }
        match found == meant {
            true => Ok(()),
            false => Err(format!(
                "{act:?} of lane {key} came to {found:?}, and should to {meant:?}"
            )),
        }
    }

    /// Approves or rejects a job that is waiting for approval. Returns `false` if there is no such job.
    pub(super) async fn decide(
        &mut self,
        number: usize,
        approves: bool,
    ) -> Result<bool, Violation> {
        let held = self.reference.held();
        if held.is_empty() {
            return Ok(false);
        }
        let job = held[number % held.len()];
        let id: i64 = sqlx::query_scalar(
            "select id from hookgate.holds
              where (delivery, subscription, run) = ($1, $2, $3) and decision is null",
        )
        .bind(self.reference.events[job.event].delivery)
        .bind(self.fixture.names.subscription(job.handler))
        .bind(job.run)
        .fetch_one(&mut self.fixture.observer)
        .await
        .map_err(text)?;
        let decision = if approves {
            Decision::Approve
        } else {
            Decision::Reject
        };
        approval::decide(
            &self.fixture.pool,
            id,
            decision,
            "model",
            Some("as the history says"),
        )
        .await
        .map_err(text)?;
        self.fixture.wakes[0].notify();
        if approves {
            self.reference.approve(job)
        } else {
            self.reference.reject(job)
        }
        Ok(true)
    }

    /// Approves all jobs that are waiting for approval, and resumes the handler and all paused or halted lanes.
    pub(super) async fn resume_all(&mut self) -> Result<(), Violation> {
        while self
            .step(&Operation::Decide {
                job: 0,
                approves: true,
            })
            .await?
        {}
        self.step(&Operation::PauseHandler(false)).await?;
        for key in self.reference.held_up() {
            self.step(&Operation::Lane(key, lanes::LaneAction::Resume))
                .await?;
            // A resume is refused if the job that halted the lane has escaped from its transaction.
            if self.reference.held_up().contains(&key) {
                self.step(&Operation::Lane(key, lanes::LaneAction::Skip))
                    .await?;
            }
        }
        Ok(())
    }
}
