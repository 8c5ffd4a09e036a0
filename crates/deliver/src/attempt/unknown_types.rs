//! Keeps an event type that the application does not know from blocking the events that it does know.
//!
//! Some applications respond with an error to every type that they have no code for. Such an event would block its
//! record until its retries end. So after a few minutes, it lets later events pass if its handler has never accepted an
//! event of its type. Once one of those has succeeded, the rejected job is dead (`store/sql/ordering/passed.rs`). A type
//! that has worked before keeps its lane waiting, because its failure is a bug that will be fixed. That does not hold if
//! the application says that it no longer has a function for the type, which may be on purpose.

use std::time::Duration;

use chrono::Utc;
use hookgate_store::database::{query, with_timeout};
use hookgate_store::job::{History, Outcome};
use hookgate_store::sql::queue::streaks;
use hookgate_store::sql::retention::partitions::stamped_at;

use super::{Attempt, AttemptResult};
use crate::handler::HandlerKind;

/// How long after its arrival an event of an unknown type may block its lane.
const MAX_BLOCKING_TIME: Duration = Duration::from_secs(3 * 60);

impl Attempt<'_> {
    /// Whether later jobs in the lane may run while this failed job waits for its retry. If the handler's types can't be
    /// read, the lane keeps its order until the next attempt.
    pub(super) async fn is_overdue_unknown_type(
        &self,
        result: &AttemptResult,
        history: History,
        wait: Duration,
    ) -> bool {
        let Self { claim, job, .. } = *self;
        let handler = &claim.active.handler;
        let blocks_without_limit =
            history.in_lane && !history.latest && handler.policy.block_for.is_none();

        // The age counts from the arrival, so that several unknown events of one object don't add up their waits.
        let age = stamped_at(job.delivery).and_then(|at| (Utc::now() - at).to_std().ok());
        let age = age.max(history.failing).unwrap_or_default();
        let is_overdue = age.saturating_add(wait) > MAX_BLOCKING_TIME;
        if !(blocks_without_limit && is_overdue) {
            return false;
        }
        result.outcome == Outcome::NoLongerHandled
            || is_rejection(result, handler.kind) && self.has_unknown_type().await
    }

    /// Whether the handler has never accepted an event of this job's type. It is `false` if the query fails.
    pub(super) async fn has_unknown_type(&self) -> bool {
        let Self { worker, job, .. } = *self;
        let handler = &self.claim.active.handler;
        let has_accepted = query(&worker.pool, async |conn| {
            streaks::has_accepted_type(conn, &handler.name, (job.delivery, job.event)).await
        });
        matches!(
            with_timeout(worker.timeout(), has_accepted).await,
            Ok(false)
        )
    }
}

/// Whether the application has seen the event and failed it. A timeout or a proxy's error says nothing about the event,
/// and an application that asks for a later retry knows the type.
fn is_rejection(result: &AttemptResult, kind: HandlerKind) -> bool {
    if !matches!(
        result.outcome,
        Outcome::Failed { retry_after: None } | Outcome::Panic
    ) {
        return false;
    }
    match result.status {
        Some(status) => (400..=501).contains(&status) && !matches!(status, 408 | 429),
        None => kind != HandlerKind::Forward || result.exit.is_some(),
    }
}
