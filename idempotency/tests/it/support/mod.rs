//! Shared test helpers: a database for each test, and requests to a router without a network.

pub(crate) mod postgres;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{HeaderMap, Request, StatusCode};
use hookgate_idempotency::Tenant;
use serde_json::Value;
use tower::ServiceExt;

/// An HTTP response with a fully buffered body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Value,
}

impl Answer {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers
            .get(name)
            .map(|value| value.to_str().expect("text"))
    }

    pub(crate) fn replayed(&self) -> bool {
        self.header("idempotent-replayed") == Some("true")
    }

    /// Parses a `problem+json` response. Returns its `type` without the URN prefix, and its `retry` flag.
    pub(crate) fn problem(&self) -> (&str, bool) {
        assert_eq!(
            self.header("content-type"),
            Some("application/problem+json"),
            "{self:?}"
        );
        assert_eq!(self.body["status"], self.status.as_u16());
        let name = self.body["type"]
            .as_str()
            .and_then(|name| name.strip_prefix("urn:hookgate:idempotency:"));
        // Client libraries read these.
        assert_eq!(self.body["error"]["code"].as_str(), name);
        assert!(
            self.body["error"]["message"]
                .as_str()
                .is_some_and(|message| !message.is_empty())
        );
        let advice = Some(if self.header("retry-after").is_some() {
            "true"
        } else {
            "false"
        });
        assert_eq!(
            [
                self.header("stripe-should-retry"),
                self.header("x-should-retry")
            ],
            [advice; 2]
        );
        (
            name.expect("a type of this crate"),
            self.body["retry"].as_bool().expect("retry"),
        )
    }
}

/// Builds a POST request from the tenant "acme".
pub(crate) fn post(path: &str, key: &str, body: &str) -> Request<Body> {
    post_as("acme", path, key, body)
}

pub(crate) fn post_as(tenant: &str, path: &str, key: &str, body: &str) -> Request<Body> {
    let request = Request::post(path)
        .header("idempotency-key", key)
        .header("content-type", "application/json");
    request
        .extension(Tenant::new(tenant))
        .body(Body::from(body.to_owned()))
        .expect("a request")
}

pub(crate) async fn send(router: &Router, request: Request<Body>) -> Answer {
    let response = router.clone().oneshot(request).await.expect("infallible");
    let (parts, body) = response.into_parts();
    let bytes = to_bytes(body, usize::MAX).await.expect("the body");
    let body =
        serde_json::from_slice(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into());
    Answer {
        status: parts.status,
        headers: parts.headers,
        body,
    }
}
