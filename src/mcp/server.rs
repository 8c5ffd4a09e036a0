//! Lists the tools, and takes a call from its arguments to its outcome. A [`Server`] serves one HTTP request.

use std::sync::Arc;

use http::HeaderMap;
use http::request::Parts;
use rmcp::model::{
    CallToolRequestParams, CallToolResponse, CallToolResult, ContentBlock, Implementation, ListToolsResult,
    PaginatedRequestParams, ServerCapabilities, ServerConfig, Tool, ToolAnnotations,
};
use rmcp::service::RequestContext;
use rmcp::{ErrorData, RoleServer, ServerHandler};
use serde_json::{Map, Value};

use super::arguments::Arguments;
use super::command::Source;
use super::key::{self, Place};
use super::outcome::{Outcome, State};
use crate::config::ToolSettings;
use crate::fields::Fields;

const INSTRUCTIONS: &str = "Each of these tools takes effect once, however often it is called with the same arguments. \
    After an error, a timeout or a restart, call it again with exactly the same arguments: that is safe, and returns the \
    first result. Never change the arguments to get past a call that is pending, held, rejected or uncertain.";

#[derive(Clone)]
pub(super) struct Server {
    pub(super) tools: Arc<Vec<ToolSettings>>,
    pub(super) source: Source,
}

/// A call that can be sent.
pub(super) struct Call<'a> {
    pub(super) tool: &'a ToolSettings,
    pub(super) place: &'a Place,
    pub(super) arguments: Arguments,
    pub(super) key: String,
}

impl<'a> Call<'a> {
    /// An error has the word for `hookgate runs`, and what the caller is told.
    fn of(
        tool: &'a ToolSettings,
        place: &'a Place,
        given: Map<String, Value>,
    ) -> Result<Self, (&'static str, Outcome)> {
        let invalid = |faults: String| ("arguments_invalid", Outcome::new(State::Invalid).because(faults));
        let arguments = Arguments::of(given, &tool.input_schema.rules).map_err(invalid)?;
        let key = if tool.key.is_empty() {
            let why = "this tool needs a task and a step, which the agent's program must send as hookgate/task and \
                       hookgate/step in the call's _meta, or in the headers Hookgate-Task and Hookgate-Step";
            place.key().ok_or_else(|| ("key_missing", Outcome::new(State::Refused).because(why)))?
        } else {
            key::of_arguments(&tool.key, &arguments).map_err(invalid)?
        };
        Ok(Self { tool, place, arguments, key })
    }

    /// Whether the tool's own condition makes this call wait for a person.
    pub(super) fn needs_approval(&self, headers: &HeaderMap) -> bool {
        self.tool.hold_when.as_ref().is_some_and(|when| {
            let body = self.arguments.to_json();
            when.applies(Some(self.tool.operation()), &Fields::new(headers, None, body.as_bytes()))
        })
    }
}

impl Server {
    async fn call(&self, tool: &ToolSettings, given: Map<String, Value>, place: Result<Place, String>) -> Outcome {
        let place = match place {
            Ok(place) => place,
            Err(why) => {
                self.source.log_refusal(tool, &Place::default(), "key_invalid").await;
                return Outcome::new(State::Refused).because(why);
            }
        };
        match Call::of(tool, &place, given) {
            Ok(call) => self.source.send(&call).await,
            Err((word, outcome)) => {
                self.source.log_refusal(tool, &place, word).await;
                outcome
            }
        }
    }
}

impl ServerHandler for Server {
    fn get_info(&self) -> ServerConfig {
        ServerConfig::new(ServerCapabilities::builder().enable_tools().build())
            .with_server_info(Implementation::new("hookgate", env!("CARGO_PKG_VERSION")))
            .with_instructions(INSTRUCTIONS)
    }

    async fn list_tools(
        &self,
        _: Option<PaginatedRequestParams>,
        _: RequestContext<RoleServer>,
    ) -> Result<ListToolsResult, ErrorData> {
        let listed = |tool: &ToolSettings| {
            Tool::new(tool.name.to_string(), tool.description.clone(), Arc::new(tool.input_schema.json.clone()))
                // Under another step, the same arguments take effect again.
                .with_annotations(ToolAnnotations::new().idempotent(!tool.key.is_empty()))
        };
        Ok(ListToolsResult::with_all_items(self.tools.iter().map(listed).collect()))
    }

    async fn call_tool(
        &self,
        request: CallToolRequestParams,
        context: RequestContext<RoleServer>,
    ) -> Result<CallToolResponse, ErrorData> {
        let Some(tool) = self.tools.iter().find(|tool| tool.name.as_str() == &*request.name) else {
            let names: Vec<&str> = self.tools.iter().map(|tool| tool.name.as_str()).collect();
            return Err(ErrorData::invalid_params(format!("there is no such tool: use {}", names.join(" or ")), None));
        };
        let headers = context.extensions.get::<Parts>().map(|parts| parts.headers.clone()).unwrap_or_default();
        let place = Place::of(&context.meta.0.0, &headers);
        let outcome = self.call(tool, request.arguments.unwrap_or_default(), place).await;
        let content = vec![ContentBlock::text(outcome.text(&tool.key))];
        // A program that reads only `isError` must not take a call that still waits for a success.
        let mut result = if outcome.state == State::Completed {
            CallToolResult::success(content)
        } else {
            CallToolResult::error(content)
        };
        result.structured_content = Some(outcome.structured(&tool.key));
        Ok(result.into())
    }
}
