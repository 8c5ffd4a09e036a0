//! Implements `Idempotency-Key` for routes that change state: a repeated request gets the first response and changes
//! nothing.
//!
//! The crate `hookgate-idempotency` provides key parsing, request fingerprints and the response to a repeat.
//!
//! An operator's action may commit several transactions, so the key can't be stored atomically with the action.
//! Instead, the key is claimed before the action starts, and the response is stored afterwards. The `Effect` extractor
//! of `hookgate-idempotency` works the same way.

use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::extract::{Extension, MatchedPath, Request};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use hookgate_base::headers;
use hookgate_base::sealing::{KeyId, SealingKeys};
use hookgate_idempotency::Problem;
use hookgate_idempotency::contract::{self, Covers, Taken};
use hookgate_store::database::single;
use hookgate_store::outage;
use hookgate_store::sql::admin::request_keys::{self as store, EarlierRequest};
use http::StatusCode;
use sha2::{Digest, Sha256};
use tracing::Instrument;
use uuid::Uuid;

use crate::caller::Caller;
use crate::{MAX_BODY_BYTES, MAX_BULK_BODY_BYTES, Operator};

/// If a claimed key has no stored response after this many seconds, the gateway that claimed it has probably crashed.
const MAX_REQUEST_SECONDS: f64 = 60.0;

/// Whether this module handles `Idempotency-Key` for the route with this `path` below `/api/v1`. It handles the POST
/// routes, with these exceptions:
///
/// - `/replays` has its own check, and stores the key with the replay.
/// - `/pull/…` recognizes a repeated request by the id of its claim.
/// - `/reload` must run on every gateway that receives the request, even if another gateway has seen the key.
/// - `/tenant-tokens` answers with a token, which must not be stored. A repeated request makes another.
/// - `/trials` changes nothing, and answers with payloads, which an erasure would not find here.
pub(crate) fn covers(method: &str, path: &str) -> bool {
    let is_exception = ["/replays", "/reload", "/tenant-tokens", "/trials"].contains(&path)
        || path.starts_with("/pull/");
    method == "POST" && !is_exception
}

/// Runs the route's handler, unless the caller has already used the same `Idempotency-Key` on this route.
pub(crate) async fn once(
    Extension(operator): Extension<Arc<Operator>>,
    Extension(caller): Extension<Caller>,
    route: MatchedPath,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let Some(key) = contract::optional_key(request.headers())? else {
        return Ok(next.run(request).await);
    };

    // Derive the row's id from the tenant, caller, route and key. The tenant is included because callers' names are
    // unique only within a tenant, and a stored response must never reach another tenant.
    let named = caller
        .tenant
        .as_deref()
        .into_iter()
        .chain([&*caller.name, route.as_str(), &key]);
    let digest = Sha256::digest(named.collect::<Vec<_>>().join("\0"));
    let id = Uuid::from_bytes(std::array::from_fn(|at| digest[at]));

    let (parts, body) = request.into_parts();
    let largest = if route.as_str().ends_with("/bulk") {
        MAX_BULK_BODY_BYTES
    } else {
        MAX_BODY_BYTES
    };
    let body = to_bytes(body, largest)
        .await
        .map_err(|_| Problem::BodyTooLarge(largest))?;

    let has_url_keys = route.as_str().contains("/v1/endpoints");
    let sealing = has_url_keys.then(|| operator.settings().configured.endpoint_keys.clone());
    let fingerprint = Covers::default().of(&parts, &body);
    let request = Request::from_parts(parts, body.into());

    // Run in a separate task, so that the action completes and its response is stored even if the caller disconnects.
    let run = async move {
        let mut conn = single(&operator.pool).await?;
        if !store::claim(&mut conn, id, fingerprint).await? {
            let earlier = store::earlier(&mut conn, &operator.data_keys, id).await?;
            let mut earlier = earlier.ok_or(Problem::Running)?;
            if let Some(keys) = &sealing {
                earlier.body = earlier.body.and_then(|body| opened(keys, id, &body));
            }
            return Ok(state_of(&mut earlier)
                .if_same(&earlier.fingerprint, fingerprint)
                .into_response());
        }
        conn.done().await?;

        let (parts, body) = next.run(request).await.into_parts();
        let body = to_bytes(body, usize::MAX)
            .await
            .map_err(|_| Problem::Uncertain)?;
        let stored = sealing.map_or_else(|| body.clone(), |keys| sealed(&keys, id, &body).into());
        outage::record_result("request_keys", &end(&operator, id, &parts, &stored).await);
        Ok(Response::from_parts(parts, body.into()))
    };
    tokio::spawn(run.in_current_span())
        .await
        .unwrap_or(Err(Problem::Uncertain))
}

/// Encrypts a response that contains endpoints' secret URL keys, even if payload encryption is off. Returns the
/// encryption key's id followed by the ciphertext. Without an encryption key, the result is empty.
fn sealed(keys: &SealingKeys, id: Uuid, body: &[u8]) -> Vec<u8> {
    let sealed = keys.seal_bytes(body, &format!("answer/{id}"));
    sealed
        .map(|sealed| [sealed.key.as_slice(), sealed.bytes.as_slice()].concat())
        .unwrap_or_default()
}

/// Decrypts a response that `sealed` encrypted. Returns `None` if no body was stored or it can't be decrypted.
fn opened(keys: &SealingKeys, id: Uuid, stored: &[u8]) -> Option<Vec<u8>> {
    let (key, bytes) = stored.split_at_checked(size_of::<KeyId>())?;
    keys.open_bytes(key, bytes, &format!("answer/{id}")).ok()
}

/// Stores the response under the idempotency key. After a 4xx response, releases the key instead, so that it can be
/// used again. If the database write fails, the key stays claimed without a response, and a client that retries can't
/// learn the outcome.
async fn end(
    operator: &Operator,
    id: Uuid,
    answer: &http::response::Parts,
    body: &[u8],
) -> sqlx::Result<()> {
    let mut conn = single(&operator.pool).await?;
    if answer.status.is_client_error() {
        store::release(&mut conn, id).await?;
    } else {
        let headers = headers::encode_map(&answer.headers);
        store::finish(
            &mut conn,
            &operator.data_keys,
            id,
            (answer.status.as_u16(), &headers, body),
        )
        .await?;
    }
    conn.done().await
}

/// What has become of the request that first used a key.
fn state_of(earlier: &mut EarlierRequest) -> Taken {
    let status = earlier
        .status
        .and_then(|status| StatusCode::from_u16(status.cast_unsigned()).ok());
    match (status, earlier.headers.take().zip(earlier.body.take())) {
        (None, _) if earlier.age < MAX_REQUEST_SECONDS => Taken::Running,
        (None, _) => Taken::Uncertain,
        (Some(status), _) if status.is_server_error() => Taken::Uncertain,
        (Some(_), None) => Taken::Gone { location: None },
        (Some(status), Some((headers, body))) => {
            Taken::answered((status, headers::decode_map(&headers), Body::from(body)))
        }
    }
}
