//! Sends events to an HTTP endpoint.
//!
//! Guarantees:
//!
//! - Only a 2xx is success.
//! - Redirects are not followed: only the destination that the operator configured gets the data and the signature.
//! - The destination's name may resolve only to addresses that `outbound` allows.

mod credentials;
mod oauth2;
mod relay;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use chrono::Utc;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};
use tokio::time::Instant;

use super::compose::target;
use super::{Accepted, Destination, Message, headers};
pub(super) use credentials::Credentials;
use hookgate_config::{ForwardSettings, Permanent};
use hookgate_net::Dialer;
pub(super) use hookgate_net::http::endpoint::Endpoint;
pub(crate) use hookgate_net::http::endpoint::{RELAYED, Wording};
use hookgate_net::http::response::Excerpt;
use hookgate_net::{BoxError, Failure, left};

/// The time limit for draining a 2xx response's body in the background, so that the connection can be reused. A failure
/// to drain does not affect the attempt, which has already succeeded.
const DRAIN: Duration = Duration::from_secs(1);

/// The time limit for reading an error response's body, which is quoted in the attempt's error.
const EXPLAIN: Duration = Duration::from_secs(5);

struct Http {
    forward: Arc<ForwardSettings>,
    endpoint: Endpoint,
    credentials: Credentials,
}

pub(super) fn open(forward: &Arc<ForwardSettings>, dialer: &Arc<Dialer>) -> Result<Box<dyn Destination>, BoxError> {
    Ok(Box::new(Http {
        forward: Arc::clone(forward),
        endpoint: Endpoint::new(forward.to.clone(), forward.connection.clone(), &Wording::DESTINATION, dialer)?,
        credentials: Credentials::of(forward, dialer)?,
    }))
}

/// Reading a body may take at most half of the time that is left, so that the attempt does not time out after its
/// status has come.
#[async_trait]
impl Destination for Http {
    async fn send(&self, message: Message<'_>) -> Result<Accepted, Failure> {
        let Message { key, mut headers, body, route, wants_answer, deadline, .. } = message;
        let method = target::method(&self.forward, &route);
        let url = target::url(&self.forward.to, key, &route);
        let response = self.request(method, url, &mut headers, body, deadline).await?;
        self.read(response, &headers, wants_answer, deadline).await
    }

    async fn look_up(&self, key: &str, url: String, deadline: Instant) -> Result<Option<Accepted>, Failure> {
        let mut headers = headers::configured(&self.forward, true);
        if let Ok(value) = HeaderValue::from_str(key) {
            headers.insert("idempotency-key", value);
        }
        // A cache in between must not answer with an earlier 404.
        headers.insert(http::header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        let response = self.request(Method::GET, url, &mut headers, Bytes::new(), deadline).await?;
        if response.status() == StatusCode::NOT_FOUND {
            let is_doubtful = self.endpoint.may_be_a_proxys(response.status());
            return Ok(is_doubtful.then_some(Accepted { status: 404, answer: None }));
        }
        self.read(response, &headers, true, deadline).await.map(Some)
    }
}

impl Http {
    /// Adds the credentials to `headers`, sends one request to `url`, and waits for the head of the response.
    async fn request(
        &self,
        method: Method,
        mut url: String,
        headers: &mut HeaderMap,
        body: Bytes,
        deadline: Instant,
    ) -> Result<Response<Incoming>, Failure> {
        self.credentials.add(&method, &mut url, headers, &body, deadline).await?;
        self.endpoint
            .request(method, &url, headers.clone(), body, || self.endpoint.secrets(&self.forward, headers))
            .await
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
            let excerpt = excerpt(body, EXPLAIN.min(limit)).await.without(&self.endpoint.secrets(&self.forward, sent));
            let advice = self.credentials.refused(status, &excerpt.text(), sent);
            let advice = advice.or_else(|| self.endpoint.may_be_a_proxys(status).then(|| RELAYED.to_owned()));
            let permanent = if advice.is_some() { &Permanent::default() } else { &self.forward.permanent };
            let mut refusal = hookgate_net::http::response::refusal(
                status,
                &head.headers,
                &self.forward.to,
                &excerpt,
                permanent,
                Utc::now(),
            );
            refusal.why.extend(advice.map(|advice| format!("; {advice}")));
            return Err(Failure::Refused(refusal));
        }
        self.credentials.accepted();
        let answer = if wants_answer {
            relay::answer(response, limit).await
        } else {
            if !response.body().is_end_stream() {
                tokio::spawn(excerpt(response.into_body(), DRAIN));
            }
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
