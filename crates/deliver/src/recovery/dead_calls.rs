//! Finds out what became of the calls that dead jobs left without a result.
//!
//! Guarantee: if a job is marked dead, rejected or cancelled while a step's call may have taken effect, then the call is
//! proven to have had none, or its compensation is published, or a person is told. This happens after the job has
//! ended, so it covers every way in which a job ends, and does not hold up the job's lane.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use hookgate_base::Backoff;
use hookgate_base::unpack::poll_blocking_if;
use hookgate_store::database::{begin, query, with_poll_timeout, with_timeout};
use hookgate_store::job::Outcome;
use hookgate_store::outage;
use hookgate_store::poller::WorkFlag;
use hookgate_store::sql::Token;
use hookgate_store::sql::effects::open_calls::{self as store, Abandoned};
use hookgate_store::sql::effects::{compensations, durable_steps};
use sqlx::PgPool;
use tracing::Instrument;

use crate::Worker;
use crate::attempt::{event, payload};
use crate::handler::{
    Context, ContextParts, Finding, Handler, HandlerError, HandlerKind, check_call,
};
use crate::internal::*;

/// The interval between searches, in a process with Rust handlers and in one without.
const POLL: Duration = Duration::from_secs(2);
const SLOW_POLL: Duration = Duration::from_secs(60);
/// How many calls are checked at a time.
const MAX_CONCURRENT_CHECKS: usize = 8;
/// The cap on a handler's timeout during a check, and the time for which a check reserves its call.
const MAX_CHECK_TIMEOUT: Duration = Duration::from_secs(60);
const LEASE: Duration = Duration::from_secs(120);
/// A call is left to a person if its handler is paused, or no process runs it, for this long.
const OVERDUE: Duration = Duration::from_secs(600);
/// A call is left to a person after this many checks without an answer. The pause between them doubles.
const MAX_CHECKS: i32 = 5;
const PAUSES: Backoff = Backoff::doubling(Duration::from_secs(10), Duration::MAX);

/// Checks calls until the future is dropped or the worker stops.
pub async fn follow(worker: Arc<Worker>, pool: PgPool) {
    let mut has_more = false;
    loop {
        // Holding the whole list would keep the connections of forwards that a reload has replaced.
        let mut in_rust = worker.handlers.load().all.clone();
        in_rust.retain(|active| active.handler.kind == HandlerKind::Rust);
        let handlers: Vec<&Handler> = in_rust.iter().map(|active| &active.handler).collect();
        let pause = if handlers.is_empty() { SLOW_POLL } else { POLL };
        let has_none = !has_more
            && worker
                .wake
                .poller
                .finds_no_work(&[WorkFlag::OpenCalls], pause)
                .await;
        if worker.stop.is_cancelled() {
            return;
        }

        if has_none {
            continue;
        }
        let names: Vec<String> = handlers
            .iter()
            .map(|handler| handler.name.to_string())
            .collect();
        let taking = query(&pool, async |conn| {
            store::reserve(conn, &names, (LEASE, OVERDUE), MAX_CONCURRENT_CHECKS as i64).await
        });
        let taken = with_poll_timeout(taking).await;
        outage::record_result("open_calls", &taken);
        let calls = taken.unwrap_or_default();
        let mut checks = Vec::new();
        for call in &calls {
            let handler = handlers
                .iter()
                .copied()
                .find(|handler| *handler.name == *call.handler && !call.is_paused);
            checks.push(check(&worker, handler, call));
        }

        for (call, found) in calls.iter().zip(join_all(checks).await) {
            outage::record_result(
                "open_calls",
                &with_timeout(worker.timeout(), conclude(&worker, &pool, call, found)).await,
            );
        }
        has_more = calls.len() == MAX_CONCURRENT_CHECKS;
    }
}

/// Asks the step's `verify`, if that is possible.
async fn check(
    worker: &Worker,
    handler: Option<&Handler>,
    call: &Abandoned,
) -> Result<Finding, HandlerError> {
    let impossible = |why: &str| Err(HandlerError::permanently(why));
    if !call.verifies {
        // The job may have been cancelled while it runs, and then it can still store the result.
        return match Duration::try_from_secs_f64(-call.quiet) {
            Ok(running) => Ok(Finding::TooEarly(running)),
            Err(_) => impossible("the step began without `.verify(…)`"),
        };
    }
    if call.is_erased {
        return impossible("the event was erased");
    }

    // A check that ends its process reports nothing. A job that has ended processes before gets one chance.
    if call.tries > if call.is_poison { 1 } else { MAX_CHECKS } {
        return impossible("the process ended while it checked the call");
    }
    let Some(handler) = handler else {
        return impossible("the handler is paused, or no process runs it");
    };
    // The step's key depends on the registry, which the worker may not have read yet.
    worker.routing_table(&mut None).await?;
    let (stored, _memory) = payload::open_or_load(worker, &call.job, handler, None).await?;
    let is_packed = payload::packed(&stored).is_some();
    let delivery = Arc::new(event::delivery(
        stored.map_err(HandlerError::permanent)?,
        &call.job,
        handler,
    ));

    let token = Token {
        worker: worker.id,
        n: 0,
    };
    let parts = worker.context_parts(
        handler,
        &call.job,
        token,
        delivery,
        handler.timeout.min(MAX_CHECK_TIMEOUT),
    );

    // The job has ended, so its handler must not write.
    let cx = Context::new(ContextParts {
        pool: None,
        breakers: None,
        ..parts
    });
    let span =
        tracing::error_span!("check", delivery = %call.job.delivery, handler = %handler.name);
    poll_blocking_if(
        is_packed,
        std::pin::pin!(check_call(handler, cx, call.step, call.quiet).instrument(span)),
    )
    .await
}

/// Stores what a check has found. Transaction: the step's result, its compensation, the note in the job's error and
/// the hand-over to a person commit together, and only if the job is still dead and the step was not begun since.
async fn conclude(
    worker: &Worker,
    pool: &PgPool,
    call: &Abandoned,
    found: Result<Finding, HandlerError>,
) -> sqlx::Result<()> {
    let mut tx = begin(pool).await?;
    let keys = &worker.data_keys;
    let job = call.job.key();
    if !store::lock(&mut tx, call).await? {
        return tx.rollback().await;
    }

    let the_call = format!(
        "the call of step `{}` with the idempotency key {}",
        call.name, call.step
    );
    let unsettled = match found {
        Ok(Finding::TooEarly(wait)) => store::postpone(&mut tx, call.step, wait, 0)
            .await
            .map(|()| None)?,
        Ok(Finding::NoEffect) => store::delete_step(&mut tx, call.step)
            .await
            .map(|()| None)?,
        Ok(Finding::Effect { result, undo }) => {
            durable_steps::finish(&mut tx, keys, call.step, &result).await?;
            if let Some(message) = &undo {
                compensations::insert(&mut tx, keys, job, call.step, message).await?;
            }

            if call.undoes && compensations::publish(&mut tx, &[job]).await? > 0 {
                let note = format!("{the_call} took effect, and its compensation is published");
                store::annotate(&mut tx, keys, call, &note)
                    .await
                    .map(|()| None)?
            } else {
                Some(format!(
                    "{the_call} took effect, and is not undone. Undo it in the external system, or replay the job, \
                     which does not repeat the call"
                ))
            }
        }
        Err(error) if call.tries < MAX_CHECKS && error.outcome() != Outcome::Permanent => {
            let wait = PAUSES.delay(call.tries.unsigned_abs().saturating_sub(1));
            store::postpone(&mut tx, call.step, wait, call.tries)
                .await
                .map(|()| None)?
        }
        Err(error) => Some(format!(
            "{the_call} may have taken effect, and is not undone. Look it up in the external system. hookgate could \
             not: {}",
            error.describe()
        )),
    };
    if let Some(note) = &unsettled {
        store::annotate(&mut tx, keys, call, note).await?;
        store::escalate(&mut tx, call).await?;
    }
    tx.commit().await?;
    if unsettled.is_some() {
        tracing::warn!(
            handler = %call.handler, delivery = %job.delivery, key = %call.step,
            "step.unsettled: a call of a dead job may be in effect and is not undone; see `hookgate deliveries show`"
        );
    }
    Ok(())
}
