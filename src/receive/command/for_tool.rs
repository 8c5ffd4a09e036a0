//! What the server of tools (`mcp/`) asks of a source, by a request that never leaves the process. Such a request passes
//! the same lookup, limits and authentication as any other.

#![cfg_attr(not(feature = "mcp"), allow(dead_code, reason = "only tools make these requests"))]

use axum::Extension;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::request::Parts;

use super::behind;
use crate::receive::{Ingest, SourceRequest, reply};

/// An extension of a request. Only code in this process can set it.
#[derive(Debug, Clone)]
pub(crate) enum ForTool {
    /// A GET of the source's URL, which asks only whether the caller may use it. The answer then has [`Admitted`].
    Admit,
    /// A call of the tool with this name, or the question for its state.
    Call(String),
    /// A GET of an operation's URL, which logs that a call of this tool was refused, and why.
    Refused(String, &'static str),
}

/// An extension of a response: the caller may send commands.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Admitted {
    pub(crate) max_body: usize,
}

impl ForTool {
    /// The tool whose call this request is. Its caller was admitted just before.
    pub(in crate::receive) fn called(parts: &Parts) -> Option<&str> {
        match parts.extensions.get::<Self>()? {
            Self::Admit => None,
            Self::Call(tool) | Self::Refused(tool, _) => Some(tool.as_str()),
        }
    }

    /// Answers a GET whose caller is `tenant`, unless it asks for a state.
    pub(super) async fn answer(&self, ingest: &Ingest, call: &SourceRequest<'_>, tenant: &str) -> Option<Response> {
        Some(match self {
            Self::Admit if behind(call.source, &call.kept_target).is_empty() => {
                (Extension(Admitted { max_body: call.source.max_body }), StatusCode::NO_CONTENT).into_response()
            }
            Self::Refused(_, why) => {
                ingest.commands.keep(call, ingest.clock.stamp(), tenant, None, (*why, None)).await;
                StatusCode::NO_CONTENT.into_response()
            }
            Self::Admit => reply::unknown_source(),
            Self::Call(_) => return None,
        })
    }
}
