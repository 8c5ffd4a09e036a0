//! Applies the limits that protect the gateway before anything about a request is verified.

use axum::body::Body;
use hookgate_providers::Coding;
use tokio::time::Instant;

use crate::request::{Handled, SourceRequest};
use crate::response;
use crate::{Ingest, command};

impl Ingest {
    /// Reads the request's body if the sender's rate, the method and the coding allow it, and passes it on.
    pub(crate) async fn admit(&self, call: &SourceRequest<'_>, body: Body) -> Handled {
        let SourceRequest { source, parts, .. } = call;

        // A tool call was already counted when its caller was admitted.
        if let Some(limiter) = &source.peers
            && command::ForTool::tool_name(parts).is_none()
            && let Err(wait) = limiter.take(call.origin.client.into(), Instant::now())
        {
            return self.reject(call, response::too_many_requests(wait), "peer_rate", 0);
        }

        if !source.methods.contains(&parts.method.as_str()) {
            return self.reject(
                call,
                response::method_not_allowed(&source.allow),
                "method_not_allowed",
                0,
            );
        }

        if source.provider.takes_commands() && parts.method != http::Method::POST {
            return Box::pin(command::get(self, call)).await;
        }

        if Coding::of(&call.headers).is_none() {
            return self.reject(call, response::unknown_coding(), "unknown_coding", 0);
        }

        match self.limits.read(parts, body, source.max_body).await {
            Ok((body, memory)) => self.verify(call, body, memory).await,
            Err(why) => self.reject(call, response::body_error(why), why.as_str(), 0),
        }
    }
}
