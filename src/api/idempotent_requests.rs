//! Implements `Idempotency-Key` for routes that change state: a repeated request gets the first response and changes
//! nothing.
//!
//! The crate `hookgate-idempotency` provides key parsing, request fingerprints and error responses.
//!
//! An operator's action may commit several transactions, so the key can't be stored atomically with the action.
//! Instead, the key is claimed before the action starts, and the response is stored afterwards. The `Effect` extractor
//! of `hookgate-idempotency` works the same way.

use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::extract::{Extension, MatchedPath, Request};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use hookgate_idempotency::Problem;
use hookgate_idempotency::contract::{self, Covers, REPLAYED};
use http::{HeaderValue, StatusCode};
use sha2::{Digest, Sha256};
use tracing::Instrument;
use uuid::Uuid;

use super::auth::Caller;
use super::routes::{API, Route};
use super::{LARGEST_BODY, Operator};
use crate::database::single;
use crate::headers;
use crate::store::request_keys::{self as store, EarlierRequest};
use crate::telemetry::outage;

/// If a claimed key has no stored response after this many seconds, the gateway that claimed it has probably crashed.
const LONGEST_RUN: f64 = 60.0;

/// Whether this module handles `Idempotency-Key` for a route. It handles the API's POST routes, with three exceptions:
///
/// - `/replays` has its own check, and stores the key with the replay.
/// - `/pull/…` recognizes a repeated request by the id of its claim.
/// - `/reload` must run on every gateway that receives the request, even if another gateway has seen the key.
pub(crate) fn covers(route: &Route) -> bool {
    let is_own = |path: &str| path == "/replays" || path == "/reload" || path.starts_with("/pull/");
    route.method == "POST" && route.path.strip_prefix(API).is_some_and(|path| !is_own(path))
}

/// Runs the route's handler, unless the caller has already used the same `Idempotency-Key` on this route.
pub(crate) async fn once(
    Extension(operator): Extension<Arc<Operator>>,
    Extension(caller): Extension<Caller>,
    route: MatchedPath,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let Some(key) = contract::optional_key(request.headers())? else { return Ok(next.run(request).await) };
    let digest = Sha256::digest([&*caller.name, route.as_str(), &key].join("\0"));
    let id = Uuid::from_bytes(std::array::from_fn(|at| digest[at]));
    let (parts, body) = request.into_parts();
    let body = to_bytes(body, LARGEST_BODY).await.map_err(|_| Problem::BodyTooLarge(LARGEST_BODY))?;
    let fingerprint = Covers::default().of(&parts, &body);
    let request = Request::from_parts(parts, body.into());
    // Run in a separate task, so that the action completes and its response is stored even if the caller disconnects.
    let run = async move {
        let mut conn = single(&operator.pool).await?;
        if !store::claim(&mut conn, id, fingerprint).await? {
            let earlier = store::earlier(&mut conn, &operator.data_keys, id).await?;
            return repeated(earlier.ok_or(Problem::Running)?, fingerprint);
        }
        conn.done().await?;
        let (parts, body) = next.run(request).await.into_parts();
        let body = to_bytes(body, usize::MAX).await.map_err(|_| Problem::Uncertain)?;
        outage::noted("request_keys", &end(&operator, id, &parts, &body).await);
        Ok(Response::from_parts(parts, body.into()))
    };
    tokio::spawn(run.in_current_span()).await.unwrap_or(Err(Problem::Uncertain))
}

/// Stores the response under the idempotency key. After a 4xx response, releases the key instead, so that it can be
/// used again. If the database write fails, the key stays claimed without a response, and a client that retries can't
/// learn the outcome.
async fn end(operator: &Operator, id: Uuid, answer: &http::response::Parts, body: &[u8]) -> sqlx::Result<()> {
    let mut conn = single(&operator.pool).await?;
    if answer.status.is_client_error() {
        store::free(&mut conn, id).await?;
    } else {
        let headers = headers::encode_map(&answer.headers);
        store::finish(&mut conn, &operator.data_keys, id, (answer.status.as_u16(), &headers, body)).await?;
    }
    conn.done().await
}

/// The response to a request whose `Idempotency-Key` was used before.
fn repeated(earlier: EarlierRequest, fingerprint: [u8; 16]) -> Result<Response, Problem> {
    if earlier.fingerprint != fingerprint {
        return Err(Problem::KeyReused);
    }
    let status = match earlier.status.and_then(|status| StatusCode::from_u16(status.cast_unsigned()).ok()) {
        None if earlier.age < LONGEST_RUN => return Err(Problem::Running),
        Some(status) if !status.is_server_error() => status,
        _ => return Err(Problem::Uncertain),
    };
    let (headers, body) = earlier.headers.zip(earlier.body).ok_or(Problem::AnswerGone { location: None })?;
    let mut headers = headers::decode_map(&headers);
    headers.insert(REPLAYED, HeaderValue::from_static("true"));
    Ok((status, headers, Body::from(body)).into_response())
}
