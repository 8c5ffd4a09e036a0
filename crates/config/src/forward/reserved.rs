//! Lists the reserved headers of a forwarded request. Only hookgate and its HTTP client may set them. Neither the
//! configuration nor the event's sender may do so.

use std::borrow::Cow;

use hookgate_base::headers::HeaderPattern;

/// Whether `name` is a hop-by-hop header, which describes the connection or the message framing and is not forwarded
/// (RFC 9110 section 7.6.1).
pub fn is_hop_by_hop(name: &str) -> bool {
    matches!(
        &*normalize(name),
        "connection"
            | "keep-alive"
            | "proxy-connection"
            | "proxy-authenticate"
            | "proxy-authorization"
            | "te"
            | "trailer"
            | "transfer-encoding"
            | "upgrade"
            | "http2-settings"
            | "host"
            | "content-length"
            | "expect"
    )
}

/// Whether the header `name` is reserved for hookgate. Reserving these headers stops senders from impersonating
/// hookgate.
pub fn is_reserved_header(name: &str) -> bool {
    let name = normalize(name);
    name.starts_with("hookgate-")
        || matches!(
            &*name,
            "webhook-id" | "webhook-timestamp" | "webhook-signature" | "idempotency-key"
        )
}

/// Refuses a name in `drop_headers` or `keep_headers` that would have no effect.
pub(super) fn refuse_reserved(patterns: &[HeaderPattern]) -> Result<(), String> {
    let mut names = patterns.iter().map(HeaderPattern::as_str);
    match names
        .find(|name| is_hop_by_hop(name) || is_reserved_header(name) || *name == "content-encoding")
    {
        Some(name) => Err(format!(
            "has `{name}`, which hookgate or HTTP sets itself: remove it"
        )),
        None => Ok(()),
    }
}

/// Replaces `_` with `-` in a header name, so that a sender can't set a reserved header by spelling it with `_`. CGI,
/// WSGI and PHP treat `webhook_id` and `webhook-id` as the same header.
fn normalize(name: &str) -> Cow<'_, str> {
    if name.contains('_') {
        name.replace('_', "-").into()
    } else {
        name.into()
    }
}
