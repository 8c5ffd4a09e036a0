//! Receives webhooks: applies limits, verifies each request, records it and acknowledges it.
//!
//! Promise: an event is acknowledged only after its delivery, receipts and jobs are committed in one transaction, or
//! after it is durable in the intake log. For a refused request, none of these is written. The response does not reveal
//! why verification failed.
//!
//! Each step calls the next: `lookup` finds the source → `admit` → `verify` → `accept` → `intake` → `recorder` →
//! `write` → `outcome` → `duplicates`.

#![allow(
    missing_docs,
    rustdoc::private_intra_doc_links,
    reason = "most items are public only to the other crates"
)]

#[macro_use(module_path)]
extern crate hookgate_base;

pub mod arrival;
pub mod command;
pub mod credentials;
pub mod database;
pub mod intake;
pub mod limits;
mod observe;
pub mod ownership;
pub mod producers;
pub mod record;
pub mod rejected;
mod request;
pub mod response;
pub mod routing;
pub mod serve;
pub mod sources;
pub mod sql;

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use axum::body::Body;
use axum::extract::{ConnectInfo, Request, State};
use axum::response::Response;
use axum::routing::any;
use chrono::{DateTime, Utc};
use hookgate_base::answers::Answers;
use hookgate_base::hops;
use hookgate_base::outbound::Network;
use hookgate_providers::Headers;
use hookgate_telemetry::traces::Tracer;
use http::request::Parts;
use tokio::time::Instant;
use tracing::Instrument;

use credentials::pairing_handshake::Pairing;
use credentials::public_keys::KeyStore;
use credentials::secret_usage::Uses;
use database::clock::DatabaseClock;
use intake::Intake;
use record::write::Writer;
use rejected::log::Refusals;
use rejected::quarantine::Quarantine;
use request::forwarded::Origin;
use sources::Sources;
use sources::directory::{Absent, Directory};
use sources::path::Address;
use sources::source::{Declared, Source};

/// The state that all requests of the ingest listener share.
#[derive(Debug)]
pub struct Ingest {
    pub sources: Arc<Sources>,
    pub directory: Arc<Directory>,
    /// The listener's base URL, `http(s)://ADDRESS`. Senders are assumed to use this URL, unless `public_url` is set or
    /// a trusted proxy reports another.
    pub listens_at: String,
    pub trusted_proxies: Vec<Network>,
    /// `server.sender_header`, in lower case.
    pub sender_header: Option<String>,
    pub limits: limits::body::BodyLimits,
    pub clock: Arc<DatabaseClock>,
    pub writer: Arc<Writer>,
    pub intake: Intake,
    pub refusals: Arc<Refusals>,
    pub strays: rejected::misdirected::Strays,
    pub quarantine: Quarantine,
    pub answers: Arc<Answers>,
    pub commands: command::Commands,
    pub keys: Arc<KeyStore>,
    pub pairing: Arc<Pairing>,
    pub circles: hops::LoopWarning,
    pub uses: Arc<Uses>,
    /// If `None`, nothing is traced.
    pub tracer: Option<Tracer>,
}

/// The only route, `/in/{source}`.
pub fn router(ingest: Arc<Ingest>) -> axum::Router {
    axum::Router::new()
        .route("/in/{*address}", any(receive))
        .with_state(ingest)
}

/// The fallback handler of hookgate's own listener. It responds with 404 to any path that matches no route.
pub async fn unknown_path() -> Response {
    response::unknown_source()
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
    let (declared, (mut response, outcome)) = ingest.find_source(peer, started, &parts, body).await;
    if parts.method == http::Method::HEAD {
        *response.body_mut() = Body::empty();
    }
    let metrics = declared
        .as_ref()
        .map_or(&*observe::request_metrics::UNKNOWN, |declared| {
            &declared.metrics
        });
    metrics.note(outcome, started.elapsed());
    response
}

/// A response, and the outcome's label for metrics and operators.
type Answered = (Response, &'static str);

/// A request that is addressed to a configured source.
struct SourceRequest<'r> {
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
    fn headers_and_origin(&self, peer: SocketAddr, parts: &Parts) -> (Headers, Origin) {
        // hyper has already lower-cased the names, and grouped the values of a repeated header.
        let headers: Headers = parts
            .headers
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_bytes()))
            .collect();
        let host = parts.uri.authority().map(|authority| authority.as_str());
        let host = host.or_else(|| {
            headers
                .single("host")
                .ok()
                .flatten()
                .and_then(|host| std::str::from_utf8(host).ok())
        });
        let mut origin = request::forwarded::origin(peer, &headers, host, &self.trusted_proxies);
        if let Some(name) = &self.sender_header {
            origin.take_sender(name, peer, &headers, &self.trusted_proxies);
        }
        (headers, origin)
    }

    /// Finds the request's source, and checks the sender's address and the path before the body is read.
    async fn find_source(
        &self,
        peer: SocketAddr,
        started: Instant,
        parts: &Parts,
        body: Body,
    ) -> (Option<Arc<Declared>>, Answered) {
        let (headers, origin) = self.headers_and_origin(peer, parts);
        let target = parts
            .uri
            .path_and_query()
            .map_or("/", |target| target.as_str());

        // Check the path first, so that no source's limits are spent on a request to an unknown path.
        let Some(address) = Address::of(parts.uri.path()) else {
            return self.refuse_absent("", Absent::Unknown, &origin);
        };
        let (source, kept_target) = match self.look_up(address, target, &origin, started).await {
            Ok(found) => found,
            Err(why) => {
                let refused = self.refuse_absent(address.name, why, &origin);
                Box::pin(self.look_at_stray(peer, parts, body, refused.0.is_none())).await;
                return refused;
            }
        };
        let is_open = source.is_open_to(&origin);
        let kept_at = OnceLock::new();
        let call = |kept_target| SourceRequest {
            source: &source,
            parts,
            headers,
            origin,
            target,
            kept_target,
            started,
            kept_at,
        };
        let answered = match kept_target {
            Ok(kept_target) if is_open => {
                let request = tracing::error_span!("request", source = %source.name);
                self.admit(&call(kept_target), body)
                    .instrument(request)
                    .await
            }
            // The sender gets the same 404 as for an unknown source. The operator sees the reason.
            hidden => {
                // An endpoint's former URL was ended on purpose.
                Box::pin(self.look_at_stray(peer, parts, body, is_open && !source.is_endpoint()))
                    .await;
                let why = hidden
                    .err()
                    .filter(|_| is_open)
                    .map_or("address_not_allowed", sources::path::PathError::as_str);
                self.refuse(&call(String::new()), response::unknown_source(), why, 0)
            }
        };
        let (response, outcome) = answered;
        let response = if source.provider.takes_commands() {
            command::refusals::as_problem(response)
        } else {
            response
        };
        (Some(Arc::clone(&source.declared)), (response, outcome))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_future_of_a_request_is_small() {
        fn size<'a, F: Future>(
            _: impl FnOnce(&'a Ingest, SocketAddr, Instant, &'a Parts, Body) -> F,
        ) -> usize {
            size_of::<F>()
        }
        let size = size(Ingest::find_source);
        assert!(size < 4096, "{size} bytes are copied for each request");
    }
}
