//! Supports MCP tools that send commands. The MCP server (`proxy/mcp/`) calls a source with an in-process HTTP request,
//! which passes the same lookup, limits and authentication as any other. The types here are extensions of those
//! requests and their responses.

use axum::Extension;
use axum::response::{IntoResponse, Response};
use hookgate_store::sql::storable;
use http::StatusCode;
use http::request::Parts;

use super::{MAX_NAME_BYTES, subpath};
use crate::Ingest;
use crate::request::SourceRequest;
use crate::response;
use crate::sql::calls::CallRecord;

/// An extension of a request. Only code in this process can set it.
#[derive(Debug, Clone)]
pub enum ForTool {
    /// A GET of the source's URL, which asks only whether the caller may use it. The answer then has [`Admitted`].
    Admit,
    /// A call of the tool with this name.
    Call(String),
    /// A GET of an operation's URL, which logs that a call of this tool was refused, and why.
    Refused(String, &'static str),
}

/// An extension of a response: the caller may send commands.
#[derive(Debug, Clone, Copy)]
pub struct Admitted {
    pub max_body: usize,
}

/// An extension of a 202: why it is not known that the command is pending.
#[derive(Debug, Clone, Copy)]
pub enum NoState {
    /// Its payload has expired.
    Gone,
    Unread,
}

/// A tool's call, or a request with `Hookgate-Task`, that went to a proxy. It is logged with those that went to sources.
#[derive(Debug)]
pub struct ProxiedCall<'a> {
    pub proxy: &'a str,
    pub route: &'a str,
    pub tool: Option<&'a str>,
    pub task: Option<&'a str>,
    pub step: Option<&'a str>,
    pub key: Option<String>,
    pub outcome: &'static str,
    pub status: Option<StatusCode>,
    pub hold: Option<i64>,
}

impl ProxiedCall<'_> {
    pub async fn keep(self, ingest: &Ingest) {
        if !ingest.writer.startup.is_complete() {
            return;
        }

        let (id, at) = ingest.clock.stamp();
        let called = CallRecord {
            id,
            at,
            task: storable(self.task.unwrap_or_default(), MAX_NAME_BYTES),
            step: self.step.map(|step| storable(step, MAX_NAME_BYTES)),
            source: None,
            proxy: Some(self.proxy.to_owned()),
            tool: self.tool.map(str::to_owned),
            // A proxy knows its callers only by their credentials, which are never stored.
            tenant: String::new(),
            operation: self.route.to_owned(),
            key: self.key,
            outcome: self.outcome,
            delivery: None,
            status: self
                .status
                .and_then(|status| i16::try_from(status.as_u16()).ok()),
            hold: self.hold,
        };
        ingest.commands.calls.record(called).await;
    }
}

impl ForTool {
    /// The tool whose call this request is. Its caller was admitted just before.
    pub(crate) fn tool_name(parts: &Parts) -> Option<&str> {
        match parts.extensions.get::<Self>()? {
            Self::Admit => None,
            Self::Call(tool) | Self::Refused(tool, _) => Some(tool.as_str()),
        }
    }

    /// Answers a GET whose caller is `tenant`, unless it asks for a state.
    pub(super) async fn answer(
        &self,
        ingest: &Ingest,
        call: &SourceRequest<'_>,
        tenant: &str,
    ) -> Option<Response> {
        Some(match self {
            Self::Admit if subpath(call.source, &call.stored_target).is_empty() => (
                Extension(Admitted {
                    max_body: call.source.max_body,
                }),
                StatusCode::NO_CONTENT,
            )
                .into_response(),
            Self::Refused(_, why) => {
                ingest
                    .commands
                    .log_call(call, ingest.clock.stamp(), tenant, None, (*why, None))
                    .await;
                StatusCode::NO_CONTENT.into_response()
            }
            Self::Admit => response::unknown_source(),
            Self::Call(_) => return None,
        })
    }
}
