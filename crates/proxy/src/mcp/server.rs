//! Lists the tools, and takes a call from its arguments to its outcome. A [`Server`] serves one HTTP request.

use std::sync::{Arc, OnceLock};

use axum::extract::Request;
use bytes::Bytes;
use hookgate_base::fields;
use hookgate_receive::command::AskApproval;
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use http::request::Parts;
use rmcp::model::{
    CallToolRequestParams, CallToolResponse, CallToolResult, ContentBlock, Implementation,
    ListToolsResult, PaginatedRequestParams, ServerCapabilities, ServerConfig, ToolAnnotations,
};
use rmcp::service::RequestContext;
use rmcp::{ErrorData, RoleServer, ServerHandler};
use serde_json::{Map, Value};

use super::Tool;
use super::arguments::Arguments;
use super::caller::Caller;
use super::command::Source;
use super::key::{self, TaskStep};
use super::outcome::{State, ToolResult};
use super::rounding::first_rounded;
use super::route::{Logged, Proxy};
use crate::outcome::Challenge;

const INSTRUCTIONS: &str = "Each of these tools that changes something takes effect once, however often a call is \
    repeated. After an error, a timeout or a restart, call it again with exactly the same arguments: that is safe, and \
    returns the first result. Never change the arguments to get past a call that is pending, held, rejected or uncertain.";

#[derive(Clone)]
pub(super) struct Server {
    pub(super) tools: Arc<Vec<Tool>>,
    /// Those of a source whose keys or approvals differ from the active ones. A proxy checks its own.
    pub(super) outdated: Vec<String>,
    pub(super) target: Target,
}

/// The request's body, whose numbers still have all their digits.
#[derive(Clone)]
pub(super) struct Message(pub(super) Bytes);

/// A request's extension, in which its call notes that the API did not accept the caller's credentials.
#[derive(Clone, Default)]
pub(super) struct Unauthorized(pub(super) Arc<OnceLock<Challenge>>);

/// Where the calls go.
#[derive(Clone)]
pub(super) enum Target {
    Source(Source),
    Proxy(Proxy),
}

/// What makes the key of a tool's calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Keyed {
    ByArguments,
    ByStep,
    ByRoute,
    /// The tool only reads.
    Not,
}

impl Keyed {
    fn for_tool(tool: &Tool) -> Self {
        match &tool.route {
            Some(route) if route.only_reads() => Self::Not,
            Some(route) if route.settings.key.is_some() => Self::ByRoute,
            _ if tool.key.is_empty() => Self::ByStep,
            _ => Self::ByArguments,
        }
    }
}

/// A call that can be sent.
pub(super) struct Call<'a> {
    pub(super) tool: &'a Tool,
    pub(super) task_step: &'a TaskStep,
    pub(super) arguments: Arguments,
    /// `None` if the route makes the key, or needs none.
    pub(super) key: Option<String>,
}

/// Why a call is not sent: the word for `hookgate runs`, the state, and what the caller is told.
type Refusal = (&'static str, State, String);

impl<'a> Call<'a> {
    fn new(
        tool: &'a Tool,
        task_step: &'a TaskStep,
        given: Map<String, Value>,
    ) -> Result<Self, Refusal> {
        const NO_STEP: &str = "this tool needs a task and a step, which the agent's program must send as hookgate/task \
            and hookgate/step in the call's _meta, or in the headers Hookgate-Task and Hookgate-Step";
        let invalid = |faults: String| ("arguments_invalid", State::Invalid, faults);
        let arguments = Arguments::validate(given, &tool.input_schema.rules).map_err(invalid)?;
        let key = match Keyed::for_tool(tool) {
            Keyed::ByArguments => {
                Some(key::from_arguments(&tool.key, &arguments).map_err(invalid)?)
            }
            Keyed::ByStep => Some(
                task_step
                    .key()
                    .ok_or_else(|| ("key_missing", State::Refused, NO_STEP.to_owned()))?,
            ),
            Keyed::ByRoute | Keyed::Not => None,
        };
        Ok(Self {
            tool,
            task_step,
            arguments,
            key,
        })
    }

    /// Makes the call's request wait for a person, if the tool's own condition says so.
    pub(super) fn ask_for_approval(&self, caller: &Caller, request: &mut Request) {
        let Some(when) = &self.tool.hold_when else {
            return;
        };
        let mut headers = caller.headers.clone();
        let body = self.arguments.to_json();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        if when.applies(
            Some(self.tool.operation()),
            &fields::from_request(&headers, None, body.as_bytes()),
        ) {
            request.extensions_mut().insert(AskApproval {
                hold_for: self.tool.hold_for,
            });
        }
    }
}

impl Server {
    async fn call(
        &self,
        tool: &Tool,
        given: Map<String, Value>,
        task_step: Result<TaskStep, String>,
    ) -> ToolResult {
        if self.outdated.iter().any(|name| name == tool.name.as_str()) {
            return ToolResult::new(State::Unavailable).because(crate::outcome::OUTDATED);
        }
        let task_step = match task_step {
            Ok(task_step) => task_step,
            Err(why) => {
                return self
                    .refuse(
                        tool,
                        &TaskStep::default(),
                        ("key_invalid", State::Refused, why),
                    )
                    .await;
            }
        };
        match (
            Call::new(tool, &task_step, given),
            &self.target,
            &tool.route,
        ) {
            (Err(refusal), ..) => self.refuse(tool, &task_step, refusal).await,
            (Ok(call), Target::Source(source), _) => source.send(&call).await,
            (Ok(call), Target::Proxy(proxy), Some(route)) => proxy.send(&call, route).await,
            (Ok(_), Target::Proxy(_), None) => {
                ToolResult::new(State::Refused).because("the tool has no route")
            }
        }
    }

    async fn refuse(
        &self,
        tool: &Tool,
        task_step: &TaskStep,
        (word, state, why): Refusal,
    ) -> ToolResult {
        match &self.target {
            Target::Source(source) => source.log_refusal(tool, task_step, word).await,
            Target::Proxy(proxy) => proxy.log(tool, task_step, Logged::refused(word)).await,
        }
        ToolResult::new(state).because(why)
    }
}

fn listed(tool: &Tool) -> rmcp::model::Tool {
    let keyed = Keyed::for_tool(tool);
    let schema = Arc::new(tool.input_schema.json.clone());
    // Under another step, the same arguments take effect again.
    let hints = ToolAnnotations::new()
        .read_only(keyed == Keyed::Not)
        .idempotent(keyed != Keyed::ByStep);
    rmcp::model::Tool::new(tool.name.to_string(), tool.description.clone(), schema)
        .with_annotations(hints)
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
        Ok(ListToolsResult::with_all_items(
            self.tools.iter().map(listed).collect(),
        ))
    }

    /// With this, the SDK compares the headers that `x-mcp-header` names with the arguments.
    fn get_tool(&self, name: &str) -> Option<rmcp::model::Tool> {
        self.tools
            .iter()
            .find(|tool| tool.name.as_str() == name)
            .map(listed)
    }

    async fn call_tool(
        &self,
        request: CallToolRequestParams,
        context: RequestContext<RoleServer>,
    ) -> Result<CallToolResponse, ErrorData> {
        let Some(tool) = self
            .tools
            .iter()
            .find(|tool| tool.name.as_str() == &*request.name)
        else {
            let names: Vec<&str> = self.tools.iter().map(|tool| tool.name.as_str()).collect();
            return Err(ErrorData::invalid_params(
                format!("there is no such tool: use {}", names.join(" or ")),
                None,
            ));
        };
        let parts = context.extensions.get::<Parts>();
        let headers = parts.map(|parts| parts.headers.clone()).unwrap_or_default();
        let task_step = TaskStep::from_call(&context.meta.0.0, &headers);
        let mut outcome = self
            .call(tool, request.arguments.unwrap_or_default(), task_step)
            .await;
        if let Some((Unauthorized(noted), challenge)) = parts
            .and_then(|it| it.extensions.get())
            .zip(outcome.challenge.take())
        {
            let _ = noted.set(challenge);
        }
        let message = parts
            .and_then(|parts| parts.extensions.get())
            .filter(|_| outcome.state != State::Invalid);
        outcome.rounded = message.and_then(|Message(body)| first_rounded(body));
        if outcome.rounded.is_some() {
            tracing::warn!(
                tool = tool.name.as_str(),
                "tool.number_rounded: an argument has more digits than a float keeps: declare it as a string"
            );
        }
        let same = match Keyed::for_tool(tool) {
            Keyed::ByArguments => format!("`{}`", tool.key.join("` and `")),
            Keyed::ByStep => "task and step".to_owned(),
            Keyed::ByRoute | Keyed::Not => "identifying arguments".to_owned(),
        };
        let content = vec![ContentBlock::text(outcome.text(&same))];
        // A program that reads only `isError` must not take a call that still waits for a success.
        let mut result = if outcome.state == State::Completed {
            CallToolResult::success(content)
        } else {
            CallToolResult::error(content)
        };
        result.structured_content = Some(outcome.structured(&same));
        Ok(result.into())
    }
}
