//! Receives webhooks: applies limits, verifies each request, records it and acknowledges it.
//!
//! Promise: an event is acknowledged only after its delivery, receipts and jobs are committed in one transaction, or
//! after it is durable in the intake log. For a refused request, none of these is written. The response does not reveal
//! why verification failed.
//!
//! Request handling starts at `Ingest::handle_request`, and verification is in `Ingest::verify_request`.

mod address;
pub(crate) mod arrival;
pub(crate) mod body;
pub(crate) mod builtin_events;
pub(crate) mod command;
pub(crate) mod database_clock;
mod database_timeouts;
mod decompress;
mod duplicates;
pub(crate) mod endpoints;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzzed;
mod handshake;
pub(crate) mod intake;
pub(crate) mod keys;
mod matching;
mod origin;
pub(crate) mod pairing_handshake;
pub(crate) mod pairing_window;
pub(crate) mod quarantine;
mod rate_limit;
pub(crate) mod readiness;
pub(crate) mod recorder;
pub(crate) mod refusal_log;
pub(crate) mod release;
pub(crate) mod reply;
pub(crate) mod request_spans;
pub(crate) mod respond;
pub(crate) mod secret_usage;
pub(crate) mod secrets;
pub(crate) mod stored_keys;
pub(crate) mod verify;
pub(crate) mod write;
mod write_error;

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use axum::body::Body;
use axum::extract::{ConnectInfo, Request, State};
use axum::response::Response;
use axum::routing::any;
use chrono::{DateTime, Utc};
use hookgate_providers::{Coding, Headers, Reject};
use http::request::Parts;
use tokio::time::Instant;
use tracing::Instrument;

use crate::answers::Answers;
use crate::config::Network;
use crate::telemetry::traces::Tracer;
use crate::{hops, telemetry};
use address::Address;
use arrival::{Arrival, Verification, Wire};
use database_clock::DatabaseClock;
use endpoints::Endpoints;
use handshake::Outcome;
use intake::Intake;
use keys::KeyStore;
use origin::Origin;
use pairing_handshake::Pairing;
use quarantine::{Quarantine, Refused};
use refusal_log::Refusals;
use request_spans::Spans;
use secret_usage::Uses;
use verify::{Accepted, NotAccepted, Source};

/// The state that all requests of the ingest listener share.
#[derive(Debug)]
pub(crate) struct Ingest {
    pub(crate) endpoints: Arc<Endpoints>,
    /// The listener's base URL, `http(s)://ADDRESS`. Senders are assumed to use this URL, unless `public_url` is set or
    /// a trusted proxy reports another.
    pub(crate) listens_at: String,
    pub(crate) trusted_proxies: Vec<Network>,
    pub(crate) limits: body::Limits,
    pub(crate) clock: Arc<DatabaseClock>,
    pub(crate) writer: Arc<write::Writer>,
    pub(crate) intake: Intake,
    pub(crate) refusals: Arc<Refusals>,
    pub(crate) quarantine: Quarantine,
    pub(crate) answers: Arc<Answers>,
    pub(crate) commands: command::Commands,
    pub(crate) keys: Arc<KeyStore>,
    pub(crate) pairing: Arc<Pairing>,
    pub(crate) circles: hops::Alarm,
    pub(crate) uses: Arc<Uses>,
    /// If `None`, nothing is traced.
    pub(crate) tracer: Option<Tracer>,
}

/// The only route, `/in/{source}`.
pub(crate) fn router(ingest: Arc<Ingest>) -> axum::Router {
    axum::Router::new().route("/in/{*address}", any(receive)).with_state(ingest)
}

/// The fallback handler of hookgate's own listener. It responds with 404 to any path that matches no route.
pub(crate) async fn unknown_path() -> Response {
    reply::unknown_source()
}

/// Handles one webhook request and returns its response.
///
/// This future must stay small, because it is part of the connection's future and is copied for each request. The
/// futures of rarely used branches, here and in the functions that this one calls, are therefore boxed.
async fn receive(
    State(ingest): State<Arc<Ingest>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    request: Request,
) -> Response {
    let started = Instant::now();
    let (parts, body) = request.into_parts();
    let (source, (mut response, outcome)) = ingest.handle_request(peer, started, &parts, body).await;
    if parts.method == http::Method::HEAD {
        *response.body_mut() = Body::empty();
    }
    // Use only configured source names as metric labels, so that senders can't create unlimited label values.
    let label = source.map_or_else(|| "unknown".to_owned(), |source| source.name.to_string());
    metrics::counter!(telemetry::REQUESTS, "source" => label.clone(), "outcome" => outcome).increment(1);
    metrics::histogram!(telemetry::ACK_SECONDS, "source" => label).record(started.elapsed());
    response
}

/// A response, and the outcome's label for metrics and operators.
type Answered = (Response, &'static str);

/// A request that is addressed to a configured source.
struct Call<'r> {
    source: &'r Source,
    parts: &'r Parts,
    headers: Headers,
    origin: Origin,
    /// The request target as received.
    target: &'r str,
    /// The request target to store: as received, without the source's URL key.
    kept_target: String,
    /// The time at which the request's headers were received.
    started: Instant,
    /// The request's timestamp in the quarantine. Set only if the request was queued for the quarantine.
    kept_at: OnceLock<DateTime<Utc>>,
}

impl Ingest {
    /// Finds the request's source, and checks the sender's address and the path before the body is read.
    async fn handle_request(
        &self,
        peer: SocketAddr,
        started: Instant,
        parts: &Parts,
        body: Body,
    ) -> (Option<Arc<Source>>, Answered) {
        let headers = received_headers(&parts.headers);
        let host = parts.uri.authority().map(|authority| authority.as_str());
        let host =
            host.or_else(|| headers.single("host").ok().flatten().and_then(|host| std::str::from_utf8(host).ok()));
        let origin = origin::origin(peer, &headers, host, &self.trusted_proxies);
        let target = parts.uri.path_and_query().map_or("/", |target| target.as_str());

        // Check the path first, so that the body of a request to an unknown path is never read.
        let address = Address::of(parts.uri.path());
        let found = address.and_then(|address| Some((address, self.endpoints.get(address.name)?)));
        let Some((address, source)) = found else {
            self.refusals.note(None, "unknown_source", Some(origin.client), self.clock.now(), 0, []);
            return (None, (reply::unknown_source(), "unknown_source"));
        };
        let is_open = source.is_open_to(&origin);
        let kept_at = OnceLock::new();
        let call =
            |kept_target| Call { source: &source, parts, headers, origin, target, kept_target, started, kept_at };
        let answered = match source.path_rules.check(address, target) {
            _ if !is_open => self.refuse(&call(String::new()), reply::unknown_source(), "address_not_allowed", 0),
            Ok(kept_target) => {
                let request = tracing::error_span!("request", source = %source.name);
                self.read_and_process(&call(kept_target), body).instrument(request).await
            }
            // The sender gets the same 404 as for an unknown source. The operator sees the reason.
            Err(error) => self.refuse(&call(String::new()), reply::unknown_source(), error.as_str(), 0),
        };
        (Some(source), answered)
    }

    /// Reads and verifies a request to a known source, then records, answers or refuses it.
    async fn read_and_process(&self, call: &Call<'_>, body: Body) -> Answered {
        let Call { source, parts, .. } = call;
        if let Some(Err(wait)) =
            source.peers.as_ref().map(|peers| peers.take(call.origin.client.into(), Instant::now()))
        {
            return self.refuse(call, reply::too_many(wait), "peer_rate", 0);
        }
        if !source.methods.contains(&parts.method.as_str()) {
            return self.refuse(call, reply::method_not_allowed(&source.allow), "method_not_allowed", 0);
        }
        if source.provider.takes_commands() && parts.method != http::Method::POST {
            return Box::pin(command::get(self, call)).await;
        }
        if Coding::of(&call.headers).is_none() {
            return self.refuse(call, reply::unknown_coding(), "unknown_coding", 0);
        }
        let (body, memory) = match self.limits.read(parts, body, source.max_body).await {
            Ok(read) => read,
            Err(why) => return self.refuse(call, reply::body_error(why), why.as_str(), 0),
        };
        let base = source.public_url.as_ref().or(call.origin.base.as_ref()).unwrap_or(&self.listens_at);
        let url = format!("{base}{}", call.target);
        let request = hookgate_providers::Request {
            method: parts.method.as_str(),
            url: &url,
            headers: &call.headers,
            body: &body,
        };
        let verdict = self.verify_request(source, &request, self.clock.now(), call.started).await;
        if let Err(why) = &verdict
            && !why.is_of_handshake()
        {
            self.quarantine_request(call, &body, why.as_str());
        }
        if let Ok(Accepted::Delivery { usage_id: Some(usage_id), .. }) = &verdict {
            self.uses.note(&source.name, *usage_id, self.clock.now());
        }
        match verdict {
            // A forwarding loop. Checked only after verification, since anybody can forge the hop count header.
            Ok(Accepted::Delivery { .. }) if hops::so_far(call.headers.iter()) >= hops::MOST => {
                self.circles.raise(&source.name);
                self.refuse(call, reply::loop_detected(), "circle", body.len())
            }
            Ok(Accepted::Delivery { verified, secret, .. }) => {
                source.heard_ms.store(self.clock.now().timestamp_millis(), Ordering::Relaxed);
                if let Some(Err(wait)) = source.deliveries.as_ref().map(|pace| pace.take(Instant::now())) {
                    self.quarantine_request(call, &body, "rate");
                    return self.refuse(call, reply::too_many(wait), "rate", body.len());
                }
                let verification = Verification { provider: &source.provider, verified: &verified, secret };
                if source.provider.takes_commands() {
                    return Box::pin(command::post(self, call, body, memory, verification)).await;
                }
                self.record(call, body, memory, verification).await
            }
            Ok(Accepted::Handshake(reply)) => {
                match Box::pin(handshake::answer(source, &self.keys, &self.pairing, reply)).await {
                    (response, outcome @ Outcome::Answered) => {
                        if source.provider.needs_handshakes_kept() {
                            self.quarantine_request(call, &body, "handshake_kept");
                        }
                        (response, outcome.as_str())
                    }
                    (response, outcome) => self.refuse(call, response, outcome.as_str(), body.len()),
                }
            }
            Err(why @ (NotAccepted::KeyUnavailable | NotAccepted::NotOpened)) => {
                self.refuse(call, reply::retry_later(), why.as_str(), body.len())
            }
            Err(why @ NotAccepted::Refused(Reject::TooManyEvents)) => {
                self.refuse(call, reply::too_many_events(), why.as_str(), body.len())
            }
            Err(why) => {
                let (response, _) = self.refuse(call, reply::refused(&source.refusal), why.as_str(), body.len());
                (response, "refused")
            }
        }
    }

    /// Verifies a request against the source's current secrets, with `at` as the current time. Fetches public keys if
    /// needed.
    async fn verify_request(
        &self,
        source: &Source,
        request: &hookgate_providers::Request<'_>,
        at: DateTime<Utc>,
        started: Instant,
    ) -> Result<Accepted, NotAccepted> {
        let live = source.secrets.now();
        let verdict = source.verify_signature(request, at, &self.keys).await;
        // If no secret matched, the request may be signed with a new secret that another gateway has just received in a
        // handshake (pairing). Reload the paired secrets from the database, and verify again if they have changed.
        if verdict.as_ref().is_err_and(|why| why.is_of_secret())
            && Box::pin(self.pairing.secrets_changed(&source.name, &live, started)).await
        {
            return source.verify_signature(request, at, &self.keys).await;
        }
        verdict
    }

    fn build_arrival(&self, call: &Call<'_>, body: bytes::Bytes, verification: Verification<'_>) -> Arrival {
        let wire = Wire::new(call.parts.method.as_str(), &call.kept_target, &call.headers, body);
        Arrival::new(self.clock.stamp(), Arc::clone(&call.source.name), wire, verification)
    }

    async fn record(
        &self,
        call: &Call<'_>,
        body: bytes::Bytes,
        memory: body::Memory,
        verification: Verification<'_>,
    ) -> Answered {
        let arrival = Box::new(self.build_arrival(call, body, verification).guarded(call.source.guard));
        let mut spans = Spans::begin(self.tracer.as_ref(), &arrival, Some(call.started));
        let recorded = self.intake.record_or_spool(arrival, memory).await;
        spans.recorded(&recorded);
        match recorded {
            Ok(recorded) => {
                let response = match respond::await_answer(&self.answers, call, &recorded).await {
                    Some(answer) => reply::handler_response(&recorded, &answer),
                    None => reply::recorded(&recorded, &call.source.acknowledgement),
                };
                (response, recorded.status.as_str())
            }
            Err(why) => (reply::not_durable(why), "not_durable"),
        }
    }

    /// Queues a refused request for storage, so that operators can inspect it. Never waits: if the quarantine is full,
    /// the request is not kept.
    fn quarantine_request(&self, call: &Call<'_>, body: &bytes::Bytes, why: &'static str) {
        let Call { source, parts, headers, origin, kept_target, .. } = call;
        self.quarantine.keep(source, headers, body.len(), || {
            let stamp = self.clock.stamp();
            Refused {
                stamp: (stamp.0, *call.kept_at.get_or_init(|| stamp.1)),
                reason: why,
                peer: origin.client,
                base: origin.base.clone(),
                wire: Wire::new(parts.method.as_str(), kept_target, headers, body.clone()),
            }
        });
    }

    /// Records for the operator why the request was refused, and returns `response`. `read` is the number of body bytes
    /// that were read.
    fn refuse(&self, call: &Call<'_>, response: Response, why: &'static str, read: usize) -> Answered {
        let names = call.headers.iter().map(|(name, _)| name);
        let client = Some(call.origin.client);
        // If the request was quarantined, log the refusal with the timestamp that the quarantine stores. When an
        // operator releases the request, `Refusals::released` finds the log entry by that timestamp.
        let at = call.kept_at.get().copied().unwrap_or_else(|| self.clock.now());
        self.refusals.note(Some(&call.source.name), why, client, at, read as u64, names);
        if call.kept_at.get().is_none() {
            self.refusals.not_kept(&call.source.name, why, at);
        }
        (response, why)
    }
}

/// Copies the request's headers. hyper has already lower-cased their names and grouped the values of a repeated header.
fn received_headers(map: &http::HeaderMap) -> Headers {
    let mut headers = Headers::new();
    for (name, value) in map {
        headers.push(name.as_str(), value.as_bytes());
    }
    headers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_future_of_a_request_is_small() {
        fn size<'a, F: Future>(_: impl FnOnce(&'a Ingest, SocketAddr, Instant, &'a Parts, Body) -> F) -> usize {
            size_of::<F>()
        }
        let size = size(Ingest::handle_request);
        assert!(size < 4096, "{size} bytes are copied for each request");
    }
}
