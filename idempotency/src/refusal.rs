//! The form of every error response: problem details (RFC 9457) that client libraries understand too.

use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde_json::json;

use crate::answer::REPLAYED;

/// Libraries obey these headers before they look at the status. Without them, they repeat every 409 and 5xx.
/// <https://docs.stripe.com/error-low-level#the-stripe-should-retry-header>, and `_should_retry` in
/// <https://github.com/openai/openai-python/blob/main/src/openai/_base_client.py>, which Anthropic's libraries have too.
const SHOULD_RETRY: [HeaderName; 2] = [
    HeaderName::from_static("stripe-should-retry"),
    HeaderName::from_static("x-should-retry"),
];

/// Whether the same request should be sent again under the same key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retry {
    /// A repetition would get the same answer, or could double an effect.
    No,
    /// Yes, but not before somebody has acted. A library's retries, which end within seconds, are of no use.
    Later,
    /// Yes, in a moment.
    Soon,
}

impl Retry {
    /// Tells client libraries whether to repeat the request by themselves.
    pub fn advise(self, headers: &mut HeaderMap) {
        for name in SHOULD_RETRY {
            headers.insert(
                name,
                HeaderValue::from_static(if self == Self::Soon { "true" } else { "false" }),
            );
        }
    }
}

/// Marks a response as the stored response to an earlier request. It can't change, so a library that would repeat the
/// request is told not to.
pub fn mark_replayed(response: &mut Response) {
    let is_error = response.status().as_u16() >= 400;
    let headers = response.headers_mut();
    headers.insert(REPLAYED, HeaderValue::from_static("true"));
    if is_error || SHOULD_RETRY.iter().any(|name| headers.contains_key(name)) {
        Retry::No.advise(headers);
    }
}

/// An error of our own. Its response has it as an extension, which tells it from the response of a handler or an API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The response's status.
    pub status: StatusCode,
    /// The last part of the type URN.
    pub name: &'static str,
    /// What is wrong, in the same few words for each `name`.
    pub title: &'static str,
    /// The cause and the remedy.
    pub detail: Option<String>,
    /// Whether to send the request again.
    pub retry: Retry,
}

impl Refusal {
    /// Creates an error that has no constructor of its own.
    pub fn new(
        status: StatusCode,
        name: &'static str,
        title: &'static str,
        detail: impl Into<String>,
        retry: Retry,
    ) -> Self {
        Self {
            status,
            name,
            title,
            detail: Some(detail.into()),
            retry,
        }
    }

    /// 502: no connection to the API could be made.
    pub fn unreachable() -> Self {
        let detail =
            "the API can't be reached, so nothing was sent: send the same request again later";
        Self::new(
            StatusCode::BAD_GATEWAY,
            "unreachable",
            "The API can't be reached",
            detail,
            Retry::Soon,
        )
    }

    /// 504: the request was sent, and no whole response came. `can_settle` says that a repetition is safe and finds out
    /// what happened: the request only reads, or it has a key that the API or a lookup can settle.
    pub fn no_answer(can_settle: bool) -> Self {
        let (remedy, retry) = if can_settle {
            (
                "send the same request again, and don't use a new key",
                Retry::Soon,
            )
        } else {
            ("check whether it did, and don't use a new key", Retry::No)
        };
        let detail =
            format!("the API did not answer, and the request may have taken effect: {remedy}");
        Self::new(
            StatusCode::GATEWAY_TIMEOUT,
            "no-answer",
            "The API did not answer",
            detail,
            retry,
        )
    }

    /// The nearest of Stripe's types of error: <https://docs.stripe.com/api/errors#errors-type>.
    fn kind(&self) -> &'static str {
        match self.status.as_u16() {
            500.. => "api_error",
            409 | 410 | 422 => "idempotency_error",
            _ if self.name.starts_with("key-") => "idempotency_error",
            _ => "invalid_request_error",
        }
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let mut problem = json!({
            "type": format!("urn:hookgate:idempotency:{}", self.name),
            "title": self.title,
            "status": self.status.as_u16(),
            "retry": self.retry != Retry::No,
            // Stripe's Node library takes a body without this member for a success, whatever the status:
            // `_jsonResponseHandler` in <https://github.com/stripe/stripe-node/blob/master/src/RequestSender.ts>.
            "error": {"type": self.kind(), "code": self.name, "message": self.detail.as_deref().unwrap_or(self.title)},
        });
        if let Some(detail) = &self.detail {
            problem["detail"] = detail.as_str().into();
        }
        let mut response = (self.status, problem.to_string()).into_response();
        let headers = response.headers_mut();
        headers.insert(
            header::CONTENT_TYPE,
            HeaderValue::from_static("application/problem+json"),
        );
        self.retry.advise(headers);
        if self.retry == Retry::Soon {
            headers.insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response.extensions_mut().insert(self);
        response
    }
}
