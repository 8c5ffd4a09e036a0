//! Builds the headers that a forward sends. This module does no I/O.

use hookgate_base::headers::{is_kept, is_login, is_proxy_header};
use hookgate_base::hops;
use hookgate_base::percent::{IN_HEADER, percent_encoded};
use hookgate_base::redact::{is_redacted, is_secret_header};
use hookgate_config::{ForwardSettings, Signing, is_hop_by_hop, is_reserved_header};
use hookgate_deliver::handler::Delivery;
use hookgate_deliver::internal::*;
use hookgate_deliver::remote;
use hookgate_net::http::caller::USER_AGENT;
use hookgate_providers::{Provider, SignError};
use hookgate_telemetry::traces::TRACEPARENT;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};

use super::sign::Signer;
use super::{Route, indexes};

/// The maximum length of a header value that hookgate generates. A header with a longer value is omitted, because some
/// servers reject the whole request if one header is too large.
const MAX_HEADER_VALUE_BYTES: usize = 1024;

/// About how many headers hookgate adds to a message.
const ROOM_FOR_OWN_HEADERS: usize = 24;

/// The inputs for building the headers, other than the delivery.
pub(super) struct HeaderInputs<'a> {
    /// The job's idempotency key, which is also sent as `webhook-id`.
    pub(super) id: &'a str,
    pub(super) attempt: u32,
    /// The time of the attempt, in Unix seconds.
    pub(super) timestamp: i64,
    pub(super) signer: &'a Signer,
    /// The value of the `traceparent` header, if tracing is enabled.
    pub(super) traceparent: Option<&'a str>,
    pub(super) configured: &'a HeaderMap,
    pub(super) forward: &'a ForwardSettings,
    /// The source's provider, with the source's own signature scheme if it has one.
    pub(super) provider: &'a Provider,
    /// What a script chose, since some signatures cover the method and the URL.
    pub(super) route: &'a Route,
}

/// The headers that a forward's settings add to every message. `with_auth` is set for HTTP. Other kinds use `auth` to
/// log in instead.
pub(super) fn configured(forward: &ForwardSettings, with_auth: bool) -> HeaderMap {
    let auth = forward.auth.iter().filter(|_| with_auth);
    forward
        .headers
        .iter()
        .chain(auth)
        .map(|header| (header.name.clone(), header.value.clone()))
        .collect()
}

/// Merges the received end-to-end headers, the configured headers and hookgate's own headers, in that order. If names
/// collide, the later group wins.
///
/// Fails if the request lacks something that the provider's signature scheme needs. The error is permanent, because
/// every retry uses the same stored request.
pub(super) fn outgoing(
    delivery: &Delivery,
    inputs: HeaderInputs<'_>,
) -> Result<HeaderMap, SignError> {
    let mut headers = passed_on(delivery, &inputs);
    headers.extend(inputs.configured.clone());
    let mut headers = inputs.signer.sign(
        headers,
        inputs.id,
        inputs.timestamp,
        delivery.body(),
        inputs.route,
    )?;
    add_attempt_headers(&mut headers, delivery, &inputs);
    add_job_headers(&mut headers, delivery, inputs.forward);

    // hyper sends no length for an empty body, and some servers refuse a POST without one: RFC 9110 section 8.6.
    if delivery.body().is_empty() {
        headers.insert(header::CONTENT_LENGTH, HeaderValue::from_static("0"));
    }
    headers.entry(header::USER_AGENT).or_insert(USER_AGENT);
    inputs.signer.sign_headers(&mut headers, inputs.timestamp);
    Ok(headers)
}

/// Adds the headers that identify this attempt, and say which events of the request it covers.
fn add_attempt_headers(headers: &mut HeaderMap, delivery: &Delivery, inputs: &HeaderInputs<'_>) {
    let mut set_header = |name: &'static str, text: &str| {
        if let Some(value) = header_value(text) {
            headers.insert(HeaderName::from_static(name), value);
        }
    };
    let event_indexes = &delivery.facts().indexes;
    let hop_count = hops::hop_count(lines(delivery.headers())) + 1;

    if let Some(traceparent) = inputs.traceparent {
        set_header(TRACEPARENT, traceparent);
    }
    set_header("idempotency-key", inputs.id);
    if !event_indexes.is_empty() {
        set_header("hookgate-event-indexes", &indexes::ranges(event_indexes));
    }
    set_header("hookgate-operation-id", &delivery.operation());
    set_header("hookgate-attempt", &inputs.attempt.to_string());
    set_header(hops::HEADER, &hop_count.to_string());
    set_header(
        "hookgate-replay",
        if delivery.is_replay() {
            "true"
        } else {
            "false"
        },
    );
    if inputs.forward.is_http() && !event_indexes.is_empty() {
        set_header("hookgate-events", &event_indexes.len().to_string());
    }
}

/// Adds the headers that describe the job and its event. Pull workers get the same ones.
fn add_job_headers(headers: &mut HeaderMap, delivery: &Delivery, forward: &ForwardSettings) {
    let is_http = forward.is_http();
    let of_job =
        remote::job_headers(delivery).filter(|(_, text)| text.len() <= MAX_HEADER_VALUE_BYTES);
    let http_only = remote::guard_headers(delivery).filter(|_| is_http);
    let of_request = delivery.facts().envelope.headers();
    for (name, text) in of_job.chain(http_only).chain(of_request) {
        if let Ok(value) = HeaderValue::from_bytes(text.as_bytes()) {
            headers.insert(HeaderName::from_static(name), value);
        }
    }
}

/// Selects the sender's headers to forward.
fn passed_on(delivery: &Delivery, inputs: &HeaderInputs<'_>) -> HeaderMap {
    let received = delivery.headers();
    // `Connection` names further headers that were meant only for this hop.
    let named_by_connection: Vec<&[u8]> = received
        .get_all(header::CONNECTION)
        .iter()
        .flat_map(|value| value.as_bytes().split(|byte| *byte == b','))
        .map(<[u8]>::trim_ascii)
        .collect();
    let is_for_this_hop = |name: &str| {
        is_hop_by_hop(name)
            || named_by_connection
                .iter()
                .any(|listed| listed.eq_ignore_ascii_case(name.as_bytes()))
    };

    let mut headers = HeaderMap::with_capacity(received.len() + ROOM_FOR_OWN_HEADERS);
    for (name, value) in received {
        if !is_for_this_hop(name.as_str()) && !is_left_out(name, delivery, inputs) {
            headers.append(name, value.clone());
        }
    }
    headers
}

/// Whether an end-to-end header of the sender must not be forwarded.
fn is_left_out(name: &HeaderName, delivery: &Delivery, inputs: &HeaderInputs<'_>) -> bool {
    let text = name.as_str();
    // Other destinations store the headers. In a batch, they become part of the body.
    let is_stored = !inputs.forward.is_http() || inputs.forward.batch.is_some();
    let is_body_changed = delivery.is_object_fetched() || delivery.facts().is_trimmed;

    is_for_hookgate(name, delivery)
        || (is_reserved_header(text) && !inputs.signer.uses_provider_scheme(name))
        || is_secret(text, delivery.headers(), inputs)
        || (inputs.traceparent.is_some() && is_trace_header(name))
        || (is_stored && may_be_credential(text, inputs))
        || (!is_stored && inputs.forward.signs_for_aws() && is_for_aws(name))
        || (is_body_changed && is_outdated_signature(text, inputs))
        || is_unwanted(text, delivery.headers(), inputs)
}

/// Whether a header is about hookgate's response to the sender. `Accept-Encoding` would choose the encoding of a response
/// that hookgate has to read, and a command's `Prefer` says how long its caller wants to wait.
fn is_for_hookgate(name: &HeaderName, delivery: &Delivery) -> bool {
    let is_command = delivery.facts().provider.takes_commands();
    *name == header::ACCEPT_ENCODING || (is_command && name.as_str() == "prefer")
}

/// Whether `keep_headers` or `drop_headers` leaves a received header out. If they don't decide, a header is left out if
/// a proxy wrote it. A header that the provider's signature needs stays if the forward signs as the provider would.
fn is_unwanted(name: &str, received: &HeaderMap, inputs: &HeaderInputs<'_>) -> bool {
    let forward = inputs.forward;
    match is_kept(name, &forward.keep_headers, &forward.drop_headers) {
        Some(true) => false,
        Some(false) => {
            !(signs_as_provider(forward) && inputs.provider.signature_needs(name, lines(received)))
        }
        None => is_proxy_header(name, inputs.provider, lines(received)),
    }
}

/// Whether a header has the provider's signature of the received body, and will not be replaced by a new signature.
fn is_outdated_signature(name: &str, inputs: &HeaderInputs<'_>) -> bool {
    inputs.provider.vouches_in_header(name) && !signs_as_provider(inputs.forward)
}

fn signs_as_provider(forward: &ForwardSettings) -> bool {
    matches!(forward.signing, Signing::Provider { .. })
}

/// Whether a received header held a secret. It has been redacted, and is left out unless a new signature replaces or
/// covers it.
fn is_secret(name: &str, received: &HeaderMap, inputs: &HeaderInputs<'_>) -> bool {
    let held_secret = is_secret_header(name, inputs.provider)
        || received
            .get_all(name)
            .iter()
            .any(|value| is_redacted(value.as_bytes()));
    match &inputs.forward.signing {
        Signing::Provider { provider, .. } => {
            held_secret && !provider.signature_needs(name, lines(received))
        }
        _ => held_secret,
    }
}

/// Whether a received header's name looks like a credential, and `keep_headers` does not list it. Such a header must not
/// reach a queue, a table or a program's environment, where many can read it for long.
fn may_be_credential(name: &str, inputs: &HeaderInputs<'_>) -> bool {
    let forward = inputs.forward;
    is_login(name, inputs.provider)
        && is_kept(name, &forward.keep_headers, &forward.drop_headers) != Some(true)
}

fn lines(headers: &HeaderMap) -> impl Iterator<Item = (&str, &[u8])> {
    headers
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_bytes()))
}

/// Whether a header instructs AWS. In a signed request it would do so in the operator's name.
fn is_for_aws(name: &HeaderName) -> bool {
    let mut words = name.as_str().split(['-', '_']);
    words.next() == Some("x") && matches!(words.next(), Some("amz" | "amzn"))
}

/// Whether this is a trace header. With tracing enabled, the sender's trace headers are dropped, because a traced
/// destination passes `tracestate` and `baggage` on to every service that it calls. An external sender could use these
/// headers to inject text into your systems. If the sender is your own service, the headers' content could leak to a
/// third party.
fn is_trace_header(name: &HeaderName) -> bool {
    matches!(name.as_str(), TRACEPARENT | "tracestate" | "baggage")
}

/// Encodes text from a payload as a header value. Everything except visible ASCII is percent-encoded, which prevents
/// header injection. Returns `None` if the value would be too long.
pub(super) fn header_value(text: &str) -> Option<HeaderValue> {
    let encoded = percent_encoded(text, IN_HEADER);
    if encoded.len() > MAX_HEADER_VALUE_BYTES {
        None
    } else {
        HeaderValue::from_str(&encoded).ok()
    }
}

#[cfg(test)]
mod tests;
