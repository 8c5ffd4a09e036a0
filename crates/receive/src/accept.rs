//! Takes a verified request: has it stored, and then acknowledges it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use hookgate_base::hops;
use tokio::time::Instant;

use super::arrival::{Arrival, RawRequest, Verification};
use super::body::Memory;
use super::request_spans::Spans;
use super::{Answered, Ingest, SourceRequest, command, modal, reply, respond};

impl Ingest {
    /// Hands a verified request to the intake, and responds once it is durable. The two limits here count only verified
    /// requests, because anybody could otherwise forge a hop count or use up the source's rate.
    pub(super) async fn accept(
        &self,
        call: &SourceRequest<'_>,
        body: Bytes,
        memory: Memory,
        verification: Verification<'_>,
    ) -> Answered {
        let source = call.source;
        if hops::so_far(call.headers.iter()) >= hops::MOST {
            self.circles.raise(&source.name);
            return self.refuse(call, reply::loop_detected(), "circle", body.len());
        }
        source
            .heard_ms
            .store(self.clock.now().timestamp_millis(), Ordering::Relaxed);
        if let Some(Err(wait)) = source
            .deliveries
            .as_ref()
            .map(|pace| pace.take(Instant::now()))
        {
            // Released from the quarantine, a tool's call would run without the approval that the tool asks for.
            if command::ForTool::called(call.parts).is_none() {
                self.quarantine_request(call, &body, "rate");
            }
            return self.refuse(call, reply::too_many(wait), "rate", body.len());
        }
        if source.provider.takes_commands() {
            return Box::pin(command::post(self, call, body, memory, verification)).await;
        }

        let is_modal = modal::is_submission(&verification);
        let arrival = Box::new(
            self.build_arrival(call, body, verification)
                .guarded(source.guard),
        );
        let mut spans = Spans::begin(self.tracer.as_ref(), &arrival, Some(call.started));
        let recorded = self.intake.record_or_spool(arrival, memory).await;
        spans.recorded(&recorded);

        let Ok(recorded) = recorded else {
            return (reply::retry_later(), "not_durable");
        };
        if is_modal && !source.has_custom_reply {
            return (
                Box::pin(self.respond_to_modal(call, &recorded)).await,
                recorded.status.as_str(),
            );
        }

        let response = match respond::await_answer(&self.answers, call, &recorded).await {
            Some(answer) => reply::handler_response(&recorded, &answer),
            None => reply::recorded(&recorded, &source.acknowledgement),
        };
        (response, recorded.status.as_str())
    }

    pub(super) fn build_arrival(
        &self,
        call: &SourceRequest<'_>,
        body: Bytes,
        verification: Verification<'_>,
    ) -> Arrival {
        let wire = RawRequest::new(
            call.parts.method.as_str(),
            &call.kept_target,
            &call.headers,
            body,
        );
        let mut arrival = Arrival::new(
            self.clock.stamp(),
            Arc::clone(&call.source.name),
            wire,
            verification,
        );
        arrival.tenant = call.source.tenant().map(Box::from);
        arrival
    }
}
