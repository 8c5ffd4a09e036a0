//! Runs the slow maintenance tasks, and stores which of them failed, so that every process can report it.

use sqlx::PgPool;

use super::{TIME_LIMIT, noted};
use crate::database::{query, with_timeout, without_rows};
use crate::sqlstate::ErrorClass;
use crate::store::failing_steps::{self, FailingStep};
use crate::telemetry::outage;

/// The outcomes of one run of the tasks.
#[derive(Debug, Default)]
pub(super) struct Round {
    passed: Vec<&'static str>,
    failed: Vec<FailingStep>,
}

impl Round {
    /// Runs a task with a timeout, and logs the result. An outage of the database says nothing about the task.
    pub(super) async fn run<T>(&mut self, task: &'static str, work: impl Future<Output = sqlx::Result<T>>) {
        let outcome = with_timeout(TIME_LIMIT, work).await;
        outage::noted(task, &outcome);
        let Err(error) = outcome else { return self.passed.push(task) };
        if let Some(refusal) = ErrorClass::of(&error).filter(|refusal| !refusal.is_outage()) {
            let is_timeout = matches!(refusal, ErrorClass::Locked | ErrorClass::Canceled | ErrorClass::Conflict);
            self.failed.push(FailingStep { step: task.to_owned(), error: without_rows(&error), is_timeout });
        }
    }

    pub(super) async fn end(self, pool: &PgPool) {
        let stored = query(pool, async |conn| failing_steps::store(conn, &self.passed, &self.failed).await);
        noted("failing_steps", stored).await;
    }
}
