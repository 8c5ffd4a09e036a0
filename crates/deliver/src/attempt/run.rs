//! Runs an admitted job: makes the handler's input, calls the handler under its timeout and a panic guard, and collects
//! the [`AttemptResult`].

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use hookgate_base::answers::Answer;
use hookgate_base::handler_protocol::UnhandledJobs;
use hookgate_base::unpack::{Packed, poll_blocking_if};
use hookgate_store::job::Outcome;
use hookgate_store::sql::Token;
use hookgate_store::sql::config::scripts::Transformed;
use hookgate_store::sql::effects::handler_tx;
use hookgate_store::sql::queue::jobs::Job;
use hookgate_store::sql::requests::outbox::Message;
use hookgate_telemetry::traces::SpanContext;
use sqlx::{Postgres, Transaction};
use tokio::time::Instant;
use tracing::Instrument;

use super::Attempt;
use super::admit::Admitted;
use super::expired::fail_if_expired;
use super::span::AttemptSpan;
use super::store_result::NotStored;
use super::unchanged::skip_if_unchanged;
use crate::Worker;
use crate::attempt::event;
use crate::attempt::payload::Payload;
use crate::handler::{
    Call, Context, ContextParts, Delivery, Handler, HandlerError, HandlerKind, Interruption,
    Journal,
};
use crate::internal::*;
use crate::limits::slots::Slot;
use crate::recovery::stall::{InStage, Stage};
use crate::remote;

/// The cap on a handler's timeout, so that adding it to the current time can't overflow.
pub(super) const MAX_HANDLER_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);

/// How an attempt ended, and what it left to be stored.
#[derive(Debug)]
pub struct AttemptResult {
    pub outcome: Outcome,
    pub error: Option<String>,
    /// The handler's uncommitted writes.
    pub transaction: Option<Transaction<'static, Postgres>>,
    pub status: Option<u16>,
    /// Whether the attempt may have called another system, if the outcome and the status don't show that.
    pub called: Option<bool>,
    /// The end of what a forward's command printed, or the details of a handler's failure.
    pub output: Option<String>,
    /// How a forward's command ended, if it failed.
    pub exit: Option<ExitStatus>,
    pub transformed: Option<Transformed>,
    /// The handler's response to the webhook's sender. It is sent only if the job is recorded as successful.
    pub answer: Option<Answer>,
    /// Whether the handler published messages in its transaction.
    pub has_published: bool,
    /// The messages that a pull worker publishes with its success.
    pub messages: Vec<Message>,
    /// Whether the attempt reached a durable step that has a compensation.
    pub has_undoable: bool,
    /// Whether the handler stopped because it was asked to. Then only `output` counts.
    pub is_interrupted: bool,
    /// Whether the handler was called in this process with a test event.
    pub is_test: bool,
    /// The jobs of a successful request for which the application has no handler.
    pub unhandled: UnhandledJobs,
    /// Whether the application says that it is up, and that only this event's handler failed.
    pub is_handler_failure: bool,
}

impl AttemptResult {
    /// The result of an attempt that left no transaction, answer or message.
    pub fn new(outcome: Outcome, error: Option<String>) -> Self {
        Self {
            outcome,
            error,
            transaction: None,
            status: None,
            called: None,
            output: None,
            exit: None,
            transformed: None,
            answer: None,
            has_published: false,
            messages: Vec::new(),
            has_undoable: false,
            is_interrupted: false,
            is_test: false,
            unhandled: UnhandledJobs::NONE,
            is_handler_failure: false,
        }
    }

    /// The result of an attempt that ended before the handler was called, and so had no effect.
    pub(crate) fn not_called(error: HandlerError) -> Self {
        Self {
            called: Some(false),
            ..error.into()
        }
    }

    /// Collects what the handler has recorded in its context, whatever the outcome.
    fn from_context(
        cx: &mut Context,
        kind: HandlerKind,
        outcome: Outcome,
        error: Option<String>,
    ) -> Self {
        Self {
            status: cx.notes.status,
            called: cx.called(kind, &outcome),
            output: cx.notes.printed.text().or_else(|| cx.step_report(&outcome)),
            exit: cx.notes.printed.exit(),
            transformed: cx.notes.transformed.take(),
            has_undoable: cx.has_undoable(),
            unhandled: std::mem::take(&mut cx.notes.unhandled),
            is_handler_failure: cx.notes.is_handler_failure,
            ..Self::new(outcome, error)
        }
    }
}

impl From<HandlerError> for AttemptResult {
    fn from(error: HandlerError) -> Self {
        Self::new(error.outcome(), Some(error.describe()))
    }
}

/// What an attempt holds until its result is stored.
pub(super) struct UntilStored<'a> {
    /// The slot is kept only if the handler opened a transaction. Otherwise the next job can run meanwhile.
    _slot: Option<Slot>,
    _stage: InStage<'a>,
}

impl<'a> Attempt<'a> {
    /// Runs the handler in the job's slot.
    pub(super) async fn run(&self, admitted: Admitted<'_>) -> (AttemptResult, UntilStored<'a>) {
        let Self {
            worker, claim, job, ..
        } = *self;
        let active = &claim.active;
        worker.record_progress();
        let running = active.stages.enter(Stage::Running);
        let began = Instant::now();
        let delivery = self.delivery(admitted.payload).await;
        let result = match delivery {
            Ok(delivery) => {
                let span = worker
                    .tracer
                    .as_ref()
                    .map(|tracer| AttemptSpan::begin(tracer, &delivery));
                let context = span.as_ref().map(|span| span.context);
                let mut result = self
                    .call_handler(Call::One, Arc::clone(&delivery), context)
                    .await;
                // The application names jobs by their position in the request, and this request has one job.
                if result.outcome == Outcome::Ok && result.unhandled.contains(0) {
                    result.outcome = Outcome::Unhandled;
                    result.answer = None;
                    self.fail_if_no_longer_handled(&mut result).await;
                }
                if let Some(span) = span {
                    span.end(&active.handler, &delivery, job, &result);
                }
                result
            }
            Err(error) => AttemptResult::not_called(error),
        };
        active.slots.record_run(began.elapsed());
        drop((running, admitted.memory, admitted.request));
        worker.record_progress();
        let until_stored = UntilStored {
            _slot: result.transaction.is_some().then_some(admitted.slot),
            _stage: active.stages.enter(Stage::Storing),
        };
        (result, until_stored)
    }

    /// The handler's input, or the error with which the attempt ends before the handler is called.
    pub(super) async fn delivery(&self, payload: Payload) -> Result<Arc<Delivery>, HandlerError> {
        let active = &self.claim.active;
        let delivery = if active.handler.per_event && self.job.elements.is_some() {
            Box::pin(self.split(payload)).await
        } else {
            event::for_handler(payload, self.job, &active.handler)
        };
        let mut delivery = delivery?;
        fail_if_expired(self.worker, self.job, &active.handler, &delivery).await?;
        if active.handler.fetches() {
            delivery = Box::pin(self.fetch_object(delivery)).await?;
        }
        if !active.handler.when_changed.is_empty() {
            let (worker, job) = (self.worker, self.job);
            Box::pin(skip_if_unchanged(worker, job, &active.handler, &delivery)).await?;
        }

        delivery = active.apply_hold_condition(delivery);
        if remote::has_history(self.job, &active.handler) {
            Box::pin(remote::add_history(self.worker, self.job, &mut delivery))
                .await
                .map_err(|error| {
                    HandlerError::unprepared(format!(
                        "not sent: its history can't be read: {error}"
                    ))
                })?;
        }
        Ok(Arc::new(delivery))
    }

    /// Calls the handler. If it succeeds, the result has its open transaction. Otherwise that is rolled back.
    pub(super) async fn call_handler(
        &self,
        call: Call<'_>,
        delivery: Arc<Delivery>,
        span: Option<SpanContext>,
    ) -> AttemptResult {
        let Self {
            worker, claim, job, ..
        } = *self;
        let handler = &claim.active.handler;

        // The handler's log lines carry this span. Its level is `error`, so that no `log.level` filters it out.
        let log_span = tracing::error_span!(
            "attempt", source = %delivery.facts.source, delivery = %delivery.facts.id, handler = %handler.name,
            attempt = job.attempt, operation = delivery.given_operation()
        );
        let timeout = handler.timeout.min(MAX_HANDLER_TIMEOUT);
        let is_test = delivery.facts.envelope.test;
        let is_packed =
            Packed::from_header_map(&delivery.facts.headers, &delivery.facts.body).is_some();
        let mut cx =
            Context::new(worker.context_parts(handler, job, claim.token, delivery, timeout));
        cx.span = span;
        cx.notes.objects.clone_from(&worker.objects);
        cx.handlers_pool = Some(Arc::clone(&worker.handlers_pool));
        cx.notes.lease = Some((Arc::clone(&worker.heartbeats), std::time::Instant::now()));
        let overtime = handler.runner.overtime();
        let interruption = (!overtime.is_zero()).then(Arc::<Interruption>::default);
        cx.notes.interruption.clone_from(&interruption);

        // The panic guard also covers the handler's destructors after a timeout, and the formatting of its error. An
        // uncaught panic would end this task without recording a failure. The job would then never reach its retry
        // limit, and would be retried for ever.
        let guarded = async {
            let running = async {
                let handling = pin!(handler.run(call, &mut cx));
                // Unpacking a compressed body can block the thread for long.
                let handling = poll_blocking_if(is_packed, handling);
                match &interruption {
                    Some(interruption) => Box::pin(self.watch(handling, interruption)).await,
                    None => handling.await,
                }
            };

            // A forward with a command or a script keeps `timeout` itself, and needs more time to end cleanly.
            let time_limit = timeout + overtime + handler.runner.time_for_script();
            match tokio::time::timeout(time_limit, running).await {
                Ok(Ok(())) => (Outcome::Ok, None),
                Ok(Err(error)) => (error.outcome(), Some(error.describe())),
                Err(_) => (
                    Outcome::Timeout,
                    Some(format!("timed out: not done within {timeout:?}")),
                ),
            }
        };
        let ended = AssertUnwindSafe(guarded.instrument(log_span))
            .catch_unwind()
            .await;
        let (outcome, error) =
            ended.unwrap_or_else(|panic| (Outcome::Panic, Some(panic_text(&*panic))));
        let mut result = AttemptResult {
            is_interrupted: interruption.is_some_and(|interruption| interruption.was_observed()),
            is_test,
            ..AttemptResult::from_context(&mut cx, handler.kind, outcome, error)
        };

        if result.outcome == Outcome::Ok {
            if cx.notes.is_doubted {
                worker
                    .streaks
                    .record_suspicious_success(&handler.name, job.delivery);
            }
            result.answer = cx.notes.answer.take();
            result.has_published = cx.has_published();
            result.transaction = cx.into_transaction();
        } else if let Some(tx) = cx.into_transaction()
            && Box::pin(has_escaped(tx, claim.token)).await
        {
            result.outcome = Outcome::Escaped;
            result.error = Some(format!(
                "{}; then: {}",
                NotStored::Escaped,
                result.error.unwrap_or_default()
            ));
        }
        result
    }

    /// Whether the job may have durable steps to compensate if it is marked dead, from this attempt or an earlier one.
    pub(super) fn may_undo(&self, result: &AttemptResult) -> bool {
        result.has_undoable
            || (self.claim.active.handler.kind == HandlerKind::Rust && self.job.attempt > 1)
    }
}

impl Worker {
    /// The values for the context in which this worker runs a handler.
    pub(crate) fn context_parts(
        &self,
        handler: &Handler,
        job: &Job,
        token: Token,
        delivery: Arc<Delivery>,
        timeout: Duration,
    ) -> ContextParts {
        ContextParts {
            pool: Some(self.lent.clone()),
            token,
            job: job.key(),
            delivery,
            attempt: job.attempt.unsigned_abs(),
            deadline: Instant::now() + timeout,
            handler: self.key_names.of(&handler.name),
            intent: 0,
            state: Arc::clone(&self.state),
            breakers: Some(Arc::clone(&self.breakers)),
            responds: handler.responds,
            continuity: Some(Arc::clone(&self.continuity)),
            journal: Journal::Stored {
                pool: self.lent.clone(),
                data_keys: Arc::clone(&self.data_keys),
            },
        }
    }
}

/// Whether the failed handler ended its transaction itself, in which case a retry could repeat committed writes. If it
/// did not, dropping the transaction here rolls them back.
///
/// This is checked with a query in the transaction. If that query fails, an earlier SQL error aborted the transaction,
/// so its writes can't commit. If the query times out, a statement of the cancelled handler is still running. In both
/// cases the result is `false`.
async fn has_escaped(mut tx: Transaction<'static, Postgres>, token: Token) -> bool {
    let checked = tokio::time::timeout(
        Duration::from_secs(1),
        handler_tx::is_tagged(&mut tx, token),
    )
    .await;
    matches!(checked, Ok(Ok(false)))
}

fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic
        .downcast_ref::<&str>()
        .copied()
        .or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    format!("the handler panicked: {}", text.unwrap_or("(no message)"))
}
