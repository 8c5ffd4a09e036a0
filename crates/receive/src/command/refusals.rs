//! Converts the error responses of an `api` source from plain text to problem details in JSON, which tell a client
//! library whether to retry.

use axum::response::{IntoResponse, Response};
use hookgate_idempotency::contract::{Refusal, Retry};
use http::{StatusCode, header};

use super::state::CommandStatus;

/// Says that a command has failed, and why. It has a status of its own, because a destination's 401, 409 or 422 would
/// pass for ours: <https://www.rfc-editor.org/rfc/rfc4918#section-11.4>
pub(super) fn failed(status: &CommandStatus) -> Response {
    let why = status
        .handlers
        .iter()
        .find_map(|work| work.error.as_deref())
        .unwrap_or("every handler has skipped it");
    let detail = format!("the command had no effect, so correct it and use a new key: {why}");
    Refusal::new(
        StatusCode::FAILED_DEPENDENCY,
        "failed",
        "The command has failed",
        detail,
        Retry::No,
    )
    .into_response()
}

/// Replaces the body of a refusal in plain text, and keeps its status and headers. A 404 stays as it is, because it must
/// not differ from that of an unknown source.
pub(crate) fn as_problem(response: Response) -> Response {
    if response.extensions().get::<Refusal>().is_some() {
        return response;
    }

    let status = response.status();
    let (name, title, detail, retry) = match status {
        StatusCode::BAD_REQUEST => (
            "body-unread",
            "The body was not read",
            "the body broke off: send the same request again",
            Retry::Soon,
        ),
        StatusCode::REQUEST_TIMEOUT => (
            "body-unread",
            "The body was not read",
            "the body came too slowly: send it again",
            Retry::Soon,
        ),
        StatusCode::UNAUTHORIZED => (
            "unauthorized",
            "Unauthorized",
            "send a token of this source as `Authorization: Bearer`",
            Retry::No,
        ),
        StatusCode::METHOD_NOT_ALLOWED => (
            "method-not-allowed",
            "The method is not allowed",
            "send a command with POST, or read it with GET",
            Retry::No,
        ),
        StatusCode::PAYLOAD_TOO_LARGE => (
            "body-too-large",
            "The body is too large",
            "the body is longer than the source's `max_body`",
            Retry::No,
        ),
        StatusCode::UNSUPPORTED_MEDIA_TYPE => (
            "encoding-unknown",
            "The encoding is unknown",
            "use a Content-Encoding that Accept-Encoding lists",
            Retry::No,
        ),
        StatusCode::TOO_MANY_REQUESTS => (
            "rate-limited",
            "Too many requests",
            "too many requests: send the same request again later",
            Retry::Soon,
        ),
        StatusCode::SERVICE_UNAVAILABLE => (
            "unavailable",
            "The key can't be checked",
            "the gateway is busy: send the same request again later",
            Retry::Soon,
        ),
        StatusCode::LOOP_DETECTED => (
            "circle",
            "The request runs in a circle",
            "the request has passed too many gateways: check the forwards for a circle",
            Retry::No,
        ),
        _ => return response,
    };

    let (mut plain, _) = response.into_parts();
    plain.headers.remove(header::CONTENT_TYPE);
    let mut problem = Refusal::new(status, name, title, detail, retry).into_response();
    problem.headers_mut().extend(plain.headers);
    problem
}
