//! The tower layer. It computes the request's fingerprint, runs the handler, and then completes or releases the claim.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use tower::{Layer, Service};

use crate::call::Call;
use crate::key::IDEMPOTENCY_KEY;
use crate::persist::Persistent;
use crate::{Idempotency, Problem};

impl<S> Layer<S> for Idempotency {
    type Service = Keyed<S>;

    fn layer(&self, inner: S) -> Keyed<S> {
        Keyed {
            inner,
            settings: Arc::new(self.clone()),
        }
    }
}

/// The tower service that the [`Idempotency`] layer creates. Handlers inside it can claim idempotency keys.
#[derive(Debug, Clone)]
pub struct Keyed<S> {
    inner: S,
    settings: Arc<Idempotency>,
}

/// The response future of [`Keyed`].
pub type KeyedFuture = Pin<Box<dyn Future<Output = Result<Response, Infallible>> + Send>>;

impl<S> Service<Request> for Keyed<S>
where
    S: Service<Request, Error = Infallible> + Clone + Send + 'static,
    S::Response: IntoResponse,
    S::Future: Send,
{
    type Response = Response;
    type Error = Infallible;
    type Future = KeyedFuture;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request) -> KeyedFuture {
        // The future below must own an inner service. Move `self.inner` into the future, because `poll_ready` was
        // called on that instance and a clone may not be ready. Keep the clone for the next request.
        let clone = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, clone);
        let settings = self.settings.clone();
        Box::pin(async move {
            let (call, request) = match prepare_call(settings.clone(), request).await {
                Ok(received) => received,
                Err(problem) => return Ok(problem.into_response()),
            };
            let ended = call.clone();
            let lease = settings.lease;
            let handler = async move {
                let response = inner.call(request).await?.into_response();
                Ok(ended.end(response).await)
            };
            Persistent::new(handler, call, lease).await
        })
    }
}

/// Creates the request's `Call` state. If the request has an idempotency key, buffers the body to compute its
/// fingerprint. A missing key is not an error here, because the extractors check for it.
async fn prepare_call(
    settings: Arc<Idempotency>,
    request: Request,
) -> Result<(Call, Request), Problem> {
    let (mut parts, mut body) = request.into_parts();
    let mut fingerprint = [0; 16];
    let mut former = None;
    if parts.headers.contains_key(IDEMPOTENCY_KEY) {
        let longest = settings.longest_request;
        let bytes = to_bytes(body, longest)
            .await
            .map_err(|_| Problem::BodyTooLarge(longest))?;
        let as_sent = settings.covers.as_sent(&parts, &bytes);
        fingerprint = settings.covers.of_form(&parts, &bytes).unwrap_or(as_sent);
        former = Some(as_sent).filter(|as_sent| *as_sent != fingerprint);
        body = Body::from(bytes);
    }
    let call = Call::new(settings, fingerprint, former);
    parts.extensions.insert(call.clone());
    Ok((call, Request::from_parts(parts, body)))
}
