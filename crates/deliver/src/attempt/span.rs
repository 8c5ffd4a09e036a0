//! Creates the OpenTelemetry span for an attempt to run a job.

use std::time::SystemTime;

use hookgate_store::job::Outcome;
use hookgate_store::sql::queue::jobs::Job;
use hookgate_telemetry::traces::{
    Span, SpanContext, SpanKind, TRACEPARENT, Tracer, attribute, number,
};
use http::HeaderMap;

use super::AttemptResult;
use crate::handler::{Delivery, Handler, HandlerKind};
use crate::internal::*;

/// A traced attempt. If the process exits during the attempt, no span is exported.
pub(super) struct AttemptSpan<'w> {
    tracer: &'w Tracer,
    recorded: SpanContext,
    pub(super) context: SpanContext,
    started: SystemTime,
}

impl<'w> AttemptSpan<'w> {
    pub(super) fn begin(tracer: &'w Tracer, delivery: &Delivery) -> Self {
        let recorded = tracer.recorded(delivery.facts.id, sender(&delivery.facts.headers));
        Self {
            tracer,
            recorded,
            context: recorded.child(),
            started: SystemTime::now(),
        }
    }

    pub(super) fn end(
        self,
        handler: &Handler,
        delivery: &Delivery,
        job: &Job,
        result: &AttemptResult,
    ) {
        let outcome = result.outcome.as_str();
        let is_error = !matches!(
            result.outcome,
            Outcome::Ok
                | Outcome::Skipped
                | Outcome::Unhandled
                | Outcome::Snoozed { .. }
                | Outcome::Deferred { .. }
        );

        let mut attributes = vec![
            attribute("hookgate.source", &delivery.facts.source),
            attribute("hookgate.delivery", delivery.facts.id),
            attribute("hookgate.operation", delivery.operation()),
            attribute("hookgate.handler", &handler.name),
            number("hookgate.event", job.event),
            number("hookgate.attempt", job.attempt),
            attribute("hookgate.outcome", outcome),
        ];
        attributes.extend(
            result
                .status
                .map(|status| number("http.response.status_code", status)),
        );
        self.tracer.end(Span {
            context: self.context,
            parent: Some(self.recorded),
            name: format!("attempt {}", handler.name),
            // An attempt of a forward is one outgoing request, so it gets a client span.
            kind: if handler.kind == HandlerKind::Rust {
                SpanKind::Consumer
            } else {
                SpanKind::Client
            },
            started: self.started,
            attributes,
            error: is_error.then_some(outcome),
        });
    }
}

/// The trace context from the sender's headers. A repeated header is ignored, as it is during ingest.
fn sender(headers: &HeaderMap) -> Option<SpanContext> {
    let mut named = headers.get_all(TRACEPARENT).iter();
    let first = named.next().filter(|_| named.next().is_none());
    first.and_then(|value| SpanContext::parse(value.as_bytes()))
}
