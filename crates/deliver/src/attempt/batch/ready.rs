//! Prepares a job for a batch, and keeps what the job has to store afterwards.

use std::sync::Arc;

use hookgate_store::sql::queue::jobs::Job;
use hookgate_telemetry::traces::{SpanContext, Tracer};

use super::CallResult;
use crate::attempt::span::AttemptSpan;
use crate::attempt::{Attempt, AttemptResult};
use crate::handler::{Batching, Call, Delivery, Part};

/// An attempt that has come as far as a batch, or has ended before.
pub(super) struct PreparedJob<'w> {
    pub(super) job: Job,
    pub(super) delivery: Arc<Delivery>,
    /// The result of preparing, and then that of the latest call.
    pub(super) result: AttemptResult,
    span: Option<AttemptSpan<'w>>,
}

/// Turns the attempt's event into its part of a batch, for example by decoding it or running a script. Returns no part
/// if the attempt ends here.
pub(super) async fn prepare<'w>(
    tracer: Option<&'w Tracer>,
    attempt: &Attempt<'_>,
    delivery: Arc<Delivery>,
    batching: &Batching,
) -> (PreparedJob<'w>, Option<Part>) {
    let span = tracer.map(|tracer| AttemptSpan::begin(tracer, &delivery));
    let context = span.as_ref().map(|span| span.context);
    let mut part = None;
    let result = attempt
        .call_handler(
            Call::Prepare(batching, &mut part),
            Arc::clone(&delivery),
            context,
        )
        .await;
    (
        PreparedJob {
            job: attempt.job.clone(),
            delivery,
            result,
            span,
        },
        part,
    )
}

impl Attempt<'_> {
    /// Ends the span of a job of this claim.
    pub(super) fn end_span(&self, ready: &mut PreparedJob<'_>) {
        if let Some(span) = ready.span.take() {
            span.end(
                &self.claim.active.handler,
                &ready.delivery,
                &ready.job,
                &ready.result,
            );
        }
    }
}

impl PreparedJob<'_> {
    pub(super) fn span(&self) -> Option<SpanContext> {
        self.span.as_ref().map(|span| span.context)
    }

    /// Records the result of a call that included this event. Once `called` is true, it stays true.
    pub(super) fn record_call(&mut self, call: CallResult) {
        let result = &mut self.result;
        result.outcome = call.outcome;
        result.error = call.error;
        result.status = call.status;
        result.answer = call.answer;

        if result.called != Some(true) {
            result.called = call.called;
        }
        if let Some(details) = call.failure_details {
            result.output.get_or_insert_default().push_str(&details);
        }
    }
}
