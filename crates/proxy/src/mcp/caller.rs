//! What the request that is made for a call takes over from the call's own: the caller's address and credentials.

use std::net::SocketAddr;

use axum::body::Body;
use axum::extract::{ConnectInfo, Request};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method};

use super::key::TaskStep;
use super::{STEP, TASK};

#[derive(Clone)]
pub(super) struct Caller {
    pub(super) headers: HeaderMap,
    peer: Option<ConnectInfo<SocketAddr>>,
}

impl Caller {
    pub(super) fn from_request(parts: &Parts) -> Self {
        let kept = parts
            .headers
            .iter()
            .filter(|(name, _)| !is_mcp_header(name));
        let headers = kept
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect();
        Self {
            headers,
            peer: parts.extensions.get().copied(),
        }
    }

    /// `None` if `target` is no valid request target.
    pub(super) fn request(
        &self,
        method: Method,
        target: &str,
        task_step: &TaskStep,
    ) -> Option<Request> {
        let mut request = Request::new(Body::empty());
        *request.method_mut() = method;
        *request.uri_mut() = target.parse().ok()?;
        *request.headers_mut() = self.headers.clone();
        if let Some(peer) = self.peer {
            request.extensions_mut().insert(peer);
        }
        for (header, name) in [(TASK, &task_step.task), (STEP, &task_step.step)] {
            match name {
                Some(name) => request
                    .headers_mut()
                    .insert(header, HeaderValue::from_bytes(name.as_bytes()).ok()?),
                None => request.headers_mut().remove(header),
            };
        }
        Some(request)
    }
}

/// Whether a header is about the message of MCP, and would be wrong in another request.
fn is_mcp_header(name: &HeaderName) -> bool {
    const NAMES: [&str; 6] = [
        "accept",
        "accept-encoding",
        "transfer-encoding",
        "expect",
        "prefer",
        "idempotency-key",
    ];
    let name = name.as_str();
    NAMES.contains(&name) || name.starts_with("mcp-") || name.starts_with("content-")
}
