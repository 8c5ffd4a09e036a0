//! Ends the job of a slash command, click or form submission that has waited too long to be answered. Its user has
//! probably tried again, so the job is dead until an operator replays or dismisses it.

use std::time::Duration;

use chrono::Utc;
use hookgate_base::interaction::is_interaction;
use hookgate_base::late_work::{self, Cause, Decision, EventKind, LateEvent, Reason};
use hookgate_config::GIVE_UP_AFTER;
use hookgate_store::database::{query, with_timeout, without_rows};
use hookgate_store::job::Outcome;
use hookgate_store::sql::effects::derived_keys;
use hookgate_store::sql::queue::jobs::Job;
use hookgate_store::sql::queue::late_jobs;

use crate::Worker;
use crate::handler::{Delivery, Handler, HandlerError};
use crate::internal::*;

/// Returns the error that ends the attempt if the job must not run without an operator. Only an old interaction costs a
/// query.
pub(crate) async fn fail_if_expired(
    worker: &Worker,
    job: &Job,
    handler: &Handler,
    delivery: &Delivery,
) -> Result<(), HandlerError> {
    let age = Utc::now() - delivery.received_at();
    let age = age.to_std().unwrap_or_default();
    let waited = age.saturating_sub(configured_wait(handler));
    if reason_to_stop(waited).is_none() || !can_expire(job, handler, delivery) {
        return Ok(());
    }

    let key_name = worker.key_names.of(&handler.name);
    let step_owner = derived_keys::for_job(job.delivery, job.event, &key_name, 0);
    let reading = query(&worker.pool, async |conn| {
        late_jobs::read(conn, job, &handler.name, step_owner).await
    });
    let late_job = with_timeout(worker.timeout(), Box::pin(reading))
        .await
        .map_err(|error| {
            let error = without_rows(&error);
            HandlerError::unprepared(format!("not sent: its history can't be read: {error}"))
        })?;
    if late_job.is_requested || late_job.is_under_way {
        return Ok(());
    }

    match reason_to_stop(waited.saturating_sub(late_job.running_time())) {
        None => Ok(()),
        Some(reason) => Err(HandlerError::new(
            Outcome::Expired,
            format!(
                "this interaction is too old to be answered: {}. A replay runs it",
                reason.explanation()
            ),
        )),
    }
}

/// Why an interaction that has waited this long does not run by itself.
fn reason_to_stop(waited: Duration) -> Option<Reason> {
    let event = LateEvent {
        kind: EventKind::Interaction,
        ..LateEvent::new(Cause::Backlog, waited)
    };
    match late_work::decide(&event) {
        Decision::Run => None,
        Decision::Skip(reason) | Decision::Ask(reason) => Some(reason),
    }
}

/// How late the handler's options allow its jobs to be.
fn configured_wait(handler: &Handler) -> Duration {
    let delay = match handler.waiting.debounce {
        Some((_, longest)) => longest,
        None => handler.waiting.delay,
    };
    let own_limit = handler
        .policy
        .give_up_after
        .filter(|limit| *limit != GIVE_UP_AFTER);
    delay.saturating_add(own_limit.unwrap_or_default())
}

/// A job that has snoozed is late because its handler wants that. One that needs approval reaches a person anyway.
fn can_expire(job: &Job, handler: &Handler, delivery: &Delivery) -> bool {
    is_interaction(delivery.facts.provider.name, delivery.body())
        && !handler.runner.only_stores_events()
        && job.snoozed_ms == 0
        && !handler.needs_approval(delivery)
}
