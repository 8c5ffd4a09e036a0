//! Creates the tracing spans for receiving and recording a delivery. Refused requests are not traced, because anybody
//! could then flood the traces by sending bad requests.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use hookgate_base::headers;
use hookgate_config::declared_name;
use hookgate_telemetry::traces::{Span, SpanContext, SpanKind, TRACEPARENT, Tracer, attribute};
use tokio::time::Instant;
use uuid::Uuid;

use crate::arrival::Arrival;
use crate::record::recorder::{NotDurable, Recorded};

/// The spans of one delivery. Does nothing if the delivery is not traced.
#[derive(Debug)]
pub(crate) struct Spans(Option<Box<Open>>);

#[derive(Debug)]
struct Open {
    tracer: Tracer,
    source: Arc<str>,
    delivery: Uuid,
    sender: Option<SpanContext>,
    /// When the request's headers arrived, and the request's span. `None` for deliveries that hookgate itself creates.
    request: Option<(SystemTime, SpanContext)>,
    /// The span for recording the delivery. It is the parent span of all attempts.
    recorded: SpanContext,
    verified: SystemTime,
    outcome: Option<&'static str>,
}

/// The only outcome that marks a span as failed.
const NOT_DURABLE: &str = "not_durable";

impl Spans {
    /// Starts the spans for an arrival. `request` is the time at which the request's headers arrived.
    pub(crate) fn begin(
        tracer: Option<&Tracer>,
        arrival: &Arrival,
        request: Option<Instant>,
    ) -> Self {
        Self(tracer.and_then(|tracer| {
            Open::new(tracer, arrival, request.map(|head| head.elapsed())).map(Box::new)
        }))
    }

    /// Ends the span that covers storing the delivery, and sets the span's outcome.
    pub(crate) fn recorded(&mut self, result: &Result<Recorded, NotDurable>) {
        let Some(open) = &mut self.0 else { return };
        match result {
            Ok(recorded) => {
                // For a duplicate, this is the id of the original delivery.
                open.delivery = recorded.delivery;
                open.end_recording(recorded.status.as_str());
            }
            Err(_) => open.end_recording(NOT_DURABLE),
        }
    }
}

impl Open {
    fn new(tracer: &Tracer, arrival: &Arrival, since_head: Option<Duration>) -> Option<Self> {
        let received = headers::decode(&arrival.headers);
        let sender = received
            .single(TRACEPARENT)
            .ok()
            .flatten()
            .and_then(SpanContext::parse);
        let recorded = tracer.recorded(arrival.id, sender);
        let verified = SystemTime::now();
        recorded.is_sampled().then(|| Self {
            tracer: tracer.clone(),
            source: Arc::clone(&arrival.source),
            delivery: arrival.id,
            sender,
            request: since_head.map(|since| (verified - since, recorded.child())),
            recorded,
            verified,
            outcome: None,
        })
    }

    fn end_recording(&mut self, outcome: &'static str) {
        self.outcome = Some(outcome);
        let parent = self.request.map(|(_, request)| request).or(self.sender);
        self.end(
            "record",
            SpanKind::Producer,
            self.recorded,
            parent,
            self.verified,
            outcome,
        );
    }

    fn end(
        &self,
        what: &str,
        kind: SpanKind,
        context: SpanContext,
        parent: Option<SpanContext>,
        started: SystemTime,
        outcome: &'static str,
    ) {
        self.tracer.end(Span {
            context,
            parent,
            name: format!("{what} {}", declared_name(&self.source)),
            kind,
            started,
            attributes: vec![
                attribute("hookgate.source", &self.source),
                attribute("hookgate.delivery", self.delivery),
                attribute("hookgate.outcome", outcome),
            ],
            error: (outcome == NOT_DURABLE).then_some(outcome),
        });
    }
}

/// The spans end on drop, so that they end even if the sender disconnects. The delivery is still recorded in that case,
/// and its attempts need their parent span.
impl Drop for Open {
    fn drop(&mut self) {
        let outcome = self.outcome.unwrap_or("disconnected");
        if self.outcome.is_none() {
            self.end_recording(outcome);
        }
        if let Some((head, request)) = self.request {
            self.end(
                "receive",
                SpanKind::Server,
                request,
                self.sender,
                head,
                outcome,
            );
        }
    }
}
