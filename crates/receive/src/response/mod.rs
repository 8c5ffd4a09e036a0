//! Turns outcomes into the responses that providers expect. A response never reveals why verification failed.

pub mod answer_poller;
pub(crate) mod from_handler;
pub(crate) mod slack_modal;

use std::time::Duration;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use hookgate_base::answers::Answer;
use hookgate_base::hops;
use hookgate_config as config;
use hookgate_providers::{Coding, MAX_EVENTS, Reply};
use http::{HeaderValue, StatusCode, header};

use crate::limits::body::BodyError;
use crate::record::recorder::Recorded;

/// The outcome of a request, as reported in the response's `status` field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// The request is new, and at least one handler gets one of its events.
    Accepted,
    /// The request is new, but no handler subscribes to its events.
    Unrouted,
    /// The request is new, but the handlers' conditions exclude its events.
    Filtered,
    /// The request's events were recorded before.
    Duplicate,
    /// The request contradicts an earlier one, for example by having the same event id and a different body.
    Conflict,
    /// The request is a duplicate, and has made dead jobs of its events run again.
    Requeued,
    /// The request is in the intake log. Its final status is known once it is recorded.
    Spooled,
    /// The request is in the intake log, but its sender gets 503.
    SpooledUnacknowledged,
}

impl Status {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Accepted => "accepted",
            Self::Unrouted => "unrouted",
            Self::Filtered => "filtered",
            Self::Duplicate => "duplicate",
            Self::Conflict => "conflict",
            Self::Requeued => "requeued",
            Self::Spooled => "spooled",
            Self::SpooledUnacknowledged => "spooled_unacknowledged",
        }
    }
}

/// The status and body with which a source acknowledges or refuses a request.
#[derive(Debug, Clone)]
pub(crate) struct Acknowledgement {
    status: StatusCode,
    /// The response's content type and body. `None` selects hookgate's default body, which contains the id of a
    /// recorded delivery.
    body: Option<(Option<HeaderValue>, Bytes)>,
}

impl Acknowledgement {
    /// The response that the provider requires.
    pub(crate) fn for_provider(required: &hookgate_providers::Acknowledgement) -> Self {
        Self {
            status: StatusCode::from_u16(required.status)
                .unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
            body: required.body.map(|(content_type, body)| {
                let content_type = HeaderValue::from_bytes(content_type.as_bytes())
                    .ok()
                    .filter(|_| !body.is_empty());
                (content_type, Bytes::from_static(body.as_bytes()))
            }),
        }
    }

    /// The response that the operator configured.
    pub(crate) fn configured(reply: &config::Reply) -> Self {
        let content_type = reply
            .content_type
            .as_deref()
            .and_then(|text| HeaderValue::from_bytes(text.as_bytes()).ok());
        Self {
            status: StatusCode::from_u16(reply.status).unwrap_or(StatusCode::OK),
            body: reply
                .body
                .as_ref()
                .map(|body| (content_type, Bytes::copy_from_slice(body.as_bytes()))),
        }
    }
}

/// Builds the response for a recorded delivery. The default is 202 with the delivery's id and status.
pub(crate) fn recorded(recorded: &Recorded, acknowledgement: &Acknowledgement) -> Response {
    let id = recorded.delivery.to_string();
    let status = acknowledgement.status;
    let forbids_body = matches!(status, StatusCode::NO_CONTENT | StatusCode::RESET_CONTENT);

    let (content_type, body) = match &acknowledgement.body {
        Some(custom) => custom.clone(),
        None if forbids_body => (None, Bytes::new()),
        None => {
            // Formatting the JSON by hand is safe, because ids and statuses contain no characters that need escaping.
            let json = format!(r#"{{"id":"{id}","status":"{}"}}"#, recorded.status.as_str());
            (
                Some(HeaderValue::from_static("application/json")),
                json.into(),
            )
        }
    };

    let mut response = without_headers(status, body);
    if let Some(content_type) = content_type {
        response
            .headers_mut()
            .insert(header::CONTENT_TYPE, content_type);
    }
    set_delivery_id(&mut response, &id);
    response
}

fn set_delivery_id(response: &mut Response, id: &str) {
    if let Ok(id) = HeaderValue::from_str(id) {
        response.headers_mut().insert("hookgate-delivery-id", id);
    }
}

/// Builds the response for a recorded delivery from its handler's answer.
pub(crate) fn handler_response(recorded: &Recorded, answer: &Answer) -> Response {
    let mut response = without_headers(answer.status, answer.body.clone());
    response.headers_mut().extend(answer.headers.clone());
    set_delivery_id(&mut response, &recorded.delivery.to_string());
    response
}

/// Builds the 503 response for a recorded delivery whose handler has not responded.
pub(crate) fn handler_unavailable(recorded: &Recorded) -> Response {
    let mut response = plain_text(
        StatusCode::SERVICE_UNAVAILABLE,
        "the application did not respond",
    );
    set_delivery_id(&mut response, &recorded.delivery.to_string());
    response
}

/// The reply to a handshake, as the provider's rules define it.
pub(crate) fn handshake(reply: Reply) -> Response {
    let mut response = without_headers(
        StatusCode::from_u16(reply.status).unwrap_or(StatusCode::OK),
        reply.body.into(),
    );
    for (name, value) in reply.headers {
        if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
            response.headers_mut().insert(name, value);
        }
    }
    response
}

/// A response without default headers: some senders reject a content type that they don't expect.
fn without_headers(status: StatusCode, body: Bytes) -> Response {
    let mut response = Response::new(if body.is_empty() {
        Body::empty()
    } else {
        Body::from(body)
    });
    *response.status_mut() = status;
    response
}

/// The response to a request that fails verification. It is identical for missing, malformed, wrong and stale
/// signatures.
pub(crate) fn rejected(refusal: &Acknowledgement) -> Response {
    match (&refusal.body, refusal.status) {
        (Some((_, body)), status) => without_headers(status, body.clone()),
        (None, StatusCode::NOT_FOUND) => unknown_source(),
        (None, status) => plain_text(status, "unauthorized"),
    }
}

/// Builds the 404 response for a path that matches no source. It is sent before the body is read.
pub fn unknown_source() -> Response {
    plain_text(StatusCode::NOT_FOUND, "not found")
}

/// Builds the 405 response for a method that the provider does not use. It is sent before the body is read.
pub(crate) fn method_not_allowed(allow: &HeaderValue) -> Response {
    let mut response = without_headers(StatusCode::METHOD_NOT_ALLOWED, Bytes::new());
    response.headers_mut().insert(header::ALLOW, allow.clone());
    response
}

/// Builds the 415 response for an unsupported `Content-Encoding`. It lists the supported encodings (RFC 7694), and is
/// sent before the body is read.
pub(crate) fn unknown_coding() -> Response {
    let mut response = plain_text(
        StatusCode::UNSUPPORTED_MEDIA_TYPE,
        "unsupported content encoding",
    );
    response.headers_mut().insert(
        header::ACCEPT_ENCODING,
        HeaderValue::from_static(Coding::ACCEPTED),
    );
    response
}

/// Builds the 429 response for a request that exceeds a rate limit.
pub(crate) fn too_many_requests(wait: Duration) -> Response {
    let mut response = plain_text(StatusCode::TOO_MANY_REQUESTS, "too many requests");
    let seconds = wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
    response
        .headers_mut()
        .insert(header::RETRY_AFTER, HeaderValue::from(seconds.max(1)));
    response
}

/// Builds the response for a request whose body could not be read.
pub fn body_error(why: BodyError) -> Response {
    match why {
        BodyError::TooLarge => plain_text(StatusCode::PAYLOAD_TOO_LARGE, "payload too large"),
        BodyError::TooSlow => plain_text(StatusCode::REQUEST_TIMEOUT, "request timeout"),
        BodyError::Broken => plain_text(StatusCode::BAD_REQUEST, "bad request"),
        BodyError::NoMemory => retry_later(),
    }
}

/// Builds the 413 response for an authentic batch with more events than can be recorded in time.
pub(crate) fn too_many_events() -> Response {
    plain_text(
        StatusCode::PAYLOAD_TOO_LARGE,
        format!("too many events: a request may have {MAX_EVENTS}"),
    )
}

/// The response to an event that has passed through too many gateways. It includes the hop count header, so that the
/// sending gateway can see that another hookgate detected the loop.
pub(crate) fn loop_detected() -> Response {
    let mut response = plain_text(StatusCode::LOOP_DETECTED, "loop detected");
    response
        .headers_mut()
        .insert(hops::HEADER, HeaderValue::from(hops::MAX_HOPS));
    response
}

/// Builds a 503 response that asks the provider to retry. Used when the gateway is temporarily unable to verify or
/// store a request.
pub(crate) fn retry_later() -> Response {
    let mut response = plain_text(StatusCode::SERVICE_UNAVAILABLE, "try again later");
    response
        .headers_mut()
        .insert(header::RETRY_AFTER, HeaderValue::from_static("5"));
    response
}

fn plain_text(status: StatusCode, text: impl IntoResponse) -> Response {
    (
        status,
        [(header::CONTENT_TYPE, "text/plain; charset=utf-8")],
        text,
    )
        .into_response()
}
