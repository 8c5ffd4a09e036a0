//! Sends events to an HTTP endpoint.
//!
//! Guarantees:
//!
//! - Only a 2xx is success.
//! - Redirects are not followed: only the destination that the operator configured gets the data and the signature.
//! - The destination's name may resolve only to addresses that `outbound` allows.

mod client;
mod connect;
mod diagnosis;
mod echoed_secrets;
mod pool;
mod relay;
mod response;
mod settings;
mod wire;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chrono::Utc;
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::time::Instant;

use super::compose::target;
use super::{Accepted, BoxError, Destination, Dialer, Failure, Kind, Message, headers, left};
use crate::config::{self, ForwardSettings};
use client::Client;
use echoed_secrets::MaskedSecrets;
use response::Excerpt;

pub(super) const KIND: Kind = Kind {
    rules: settings::RULES,
    // Stripe, for example, keeps keys for at least 24 hours: <https://docs.stripe.com/api/idempotent_requests>.
    key_ttl: Duration::from_secs(24 * 3600),
    auth_is_header: true,
    routes: &["method", "path", "query"],
    feature: "",
    open: Some(open),
};

/// The time limit for draining a 2xx response's body in the background, so that the connection can be reused. A failure
/// to drain does not affect the attempt, which has already succeeded.
const DRAIN: Duration = Duration::from_secs(1);

/// The time limit for reading an error response's body, which is quoted in the attempt's error.
const EXPLAIN: Duration = Duration::from_secs(5);

struct Http {
    forward: Arc<ForwardSettings>,
    client: Client,
}

fn open(forward: &Arc<ForwardSettings>, dialer: &Arc<Dialer>) -> Result<Box<dyn Destination>, BoxError> {
    let to =
        forward.to.as_str().parse().map_err(|_| "`to` is not a URL: use one such as `http://127.0.0.1:3000/hooks`")?;
    let client = Client::new(&to, &forward.connection, dialer).map_err(|_| {
        "the HTTP client could not be set up: for https, are CA certificates installed? With `tls`, does the key belong to \
         the certificate?"
    })?;
    Ok(Box::new(Http { forward: Arc::clone(forward), client }))
}

/// Reading a body may take at most half of the time that is left, so that the attempt does not time out after its
/// status has come.
impl Destination for Http {
    fn send<'a>(&'a self, message: Message<'a>) -> BoxFuture<'a, Result<Accepted, Failure>> {
        Box::pin(async move {
            let Message { key, headers, body, route, wants_answer, deadline, .. } = message;
            let (method, url) = (target::method(&self.forward, &route), target::url(&self.forward.to, key, &route));
            let response = self.request(method, &url, &headers, body).await?;
            self.read(response, &headers, wants_answer, deadline).await
        })
    }

    fn look_up<'a>(&'a self, key: &'a str, deadline: Instant) -> BoxFuture<'a, Result<Option<Accepted>, Failure>> {
        Box::pin(async move {
            let Some(lookup) = &self.forward.repeats.lookup else { return Ok(None) };
            let mut headers = headers::configured(&self.forward, true);
            if let Ok(value) = HeaderValue::from_str(key) {
                headers.insert("idempotency-key", value);
            }
            let response = self.request(Method::GET, &config::with_key(lookup, key), &headers, Bytes::new()).await?;
            if response.status() == StatusCode::NOT_FOUND {
                return Ok(None);
            }
            self.read(response, &headers, true, deadline).await.map(Some)
        })
    }
}

impl Http {
    /// Sends one request to `url`, and waits for the head of the response.
    async fn request(
        &self,
        method: Method,
        url: &str,
        headers: &HeaderMap,
        body: Bytes,
    ) -> Result<Response<Incoming>, Failure> {
        let uri = url.parse().map_err(|_| {
            Failure::Unsendable(
                "the URL is too long or not valid, with the key and the script's path and query".to_owned(),
            )
        })?;
        self.client.request(method, uri, headers.clone(), body).await.map_err(|error| {
            let why = diagnosis::attempt_error(&error, &self.forward, &MaskedSecrets::of(&self.forward, headers));
            if error.is_connect() { Failure::Unreachable(why) } else { Failure::Unanswered(why) }
        })
    }

    /// Decides the outcome by the response's status. The body of an error response is just quoted, without the secrets
    /// among the headers that were `sent`.
    async fn read(
        &self,
        response: Response<Incoming>,
        sent: &HeaderMap,
        wants_answer: bool,
        deadline: Instant,
    ) -> Result<Accepted, Failure> {
        let status = response.status();
        let limit = left(deadline) / 2;
        if !status.is_success() {
            let (head, body) = response.into_parts();
            let excerpt = excerpt(body, EXPLAIN.min(limit)).await.without(&MaskedSecrets::of(&self.forward, sent));
            let (to, permanent) = (&self.forward.to, &self.forward.permanent);
            let refusal = response::refusal(status, &head.headers, to, &excerpt, permanent, Utc::now());
            return Err(Failure::Refused(refusal));
        }
        let answer = if wants_answer {
            relay::answer(response, limit).await
        } else {
            tokio::spawn(excerpt(response.into_body(), DRAIN));
            None
        };
        Ok(Accepted { status: status.as_u16(), answer })
    }
}

/// Reads the start of a response body. Errors and timeouts are ignored, because the status decides the outcome.
async fn excerpt(mut body: Incoming, limit: Duration) -> Excerpt {
    let mut excerpt = Excerpt::default();
    let reading = async {
        while let Some(frame) = body.frame().await {
            let Ok(frame) = frame else { return };
            if frame.data_ref().is_some_and(|data| excerpt.take(data).is_break()) {
                return;
            }
        }
        excerpt.end();
    };
    let _ = tokio::time::timeout(limit, reading).await;
    excerpt
}

#[cfg(test)]
mod tests;
