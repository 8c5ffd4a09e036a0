//! Stores a verified request, and then acknowledges it.

use std::sync::Arc;

use bytes::Bytes;
use hookgate_base::hops;
use hookgate_store::sql::requests::refusals;
use tokio::time::Instant;

use crate::arrival::{Arrival, RawRequest, Verification};
use crate::limits::body::Memory;
use crate::observe::request_spans::Spans;
use crate::request::{Handled, SourceRequest};
use crate::response::from_handler;
use crate::response::slack_modal;
use crate::response::{self, Status};
use crate::serve::ClientConnection;
use crate::{Ingest, command};

impl Ingest {
    /// Passes a verified request to the intake, and responds once it is durable.
    ///
    /// The hop count and the source's rate are checked only here, after verification. Otherwise anybody could forge a
    /// hop count or use up the source's rate.
    pub(crate) async fn accept(
        &self,
        request: &SourceRequest<'_>,
        body: Bytes,
        memory: Memory,
        verification: Verification<'_>,
    ) -> Handled {
        let source = request.source;
        if hops::hop_count(request.headers.iter()) >= hops::MAX_HOPS {
            return self.reject_loop(request, &body);
        }

        source.record_last_event(self.clock.now());

        if let Some(limiter) = &source.rate_limiter
            && let Err(wait) = limiter.take(Instant::now())
        {
            return self.reject_over_rate_limit(request, &body, wait);
        }

        if source.provider.takes_commands() {
            return Box::pin(command::post(self, request, body, memory, verification)).await;
        }

        let events = verification.verified.events();
        self.api_versions
            .sample_if_due(source, events, &request.headers, &body);

        let is_slack_modal = slack_modal::is_submission(&verification);
        let mut arrival = Box::new(
            self.build_arrival(request, body.clone(), verification)
                .with_dedup_rules(source),
        );

        // If the events have no id, remember the request until it is acknowledged, so that a retry can be recognised.
        let open_request = self.writer.unacknowledged.track(&mut arrival);
        let body_of_retry = open_request
            .as_ref()
            .is_some_and(|open_request| open_request.is_retry_of_released())
            .then_some(body);

        let mut spans = Spans::begin(self.tracer.as_ref(), &arrival, Some(request.started));
        let recorded = self.intake.record_or_spool(arrival, memory).await;
        spans.recorded(&recorded);

        let Ok(recorded) = recorded else {
            return Handled::new(response::retry_later(), "not_durable");
        };
        if recorded.status == Status::SpooledUnacknowledged {
            return Handled::new(response::retry_later(), recorded.status.as_str());
        }

        // The request did not run, but may be a separate event, so an operator decides.
        if let Some(body) = body_of_retry {
            self.quarantine_request(request, &body, refusals::DUPLICATE);
        }

        let response = if is_slack_modal && !source.has_custom_reply {
            Box::pin(self.respond_to_modal(request, &recorded)).await
        } else {
            // This waits only if a handler is configured to produce the response.
            match from_handler::await_response(&self.answers, request, &recorded).await {
                Some(answer) => response::handler_response(&recorded, &answer),
                None => response::recorded(&recorded, &source.acknowledgement),
            }
        };

        if let Some(mut open_request) = open_request
            && !has_sender_given_up(request)
        {
            open_request.acknowledge();
        }
        Handled::new(response, recorded.status.as_str())
    }

    /// Copies what is to be stored out of the request, and gives it a delivery id.
    pub(crate) fn build_arrival(
        &self,
        request: &SourceRequest<'_>,
        body: Bytes,
        verification: Verification<'_>,
    ) -> Arrival {
        let raw = RawRequest::new(
            request.parts.method.as_str(),
            &request.stored_target,
            &request.headers,
            body,
        );
        let mut arrival = Arrival::new(
            self.clock.stamp(),
            Arc::clone(&request.source.name),
            raw,
            verification,
        );
        arrival.tenant = request.source.tenant().map(Box::from);
        arrival
    }
}

/// Whether the sender has timed out. A closed connection alone does not show that, because some senders close their
/// sending side and still read the response.
fn has_sender_given_up(request: &SourceRequest<'_>) -> bool {
    let connection = request.parts.extensions.get::<ClientConnection>();
    request.started.elapsed() >= request.source.provider.ack_deadline
        && connection.is_some_and(ClientConnection::is_disconnected)
}
