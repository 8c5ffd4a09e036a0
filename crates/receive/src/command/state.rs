//! Computes the state of a command, and formats it as JSON for the caller.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hookgate_base::answers::Answer;
use hookgate_store::sql::search::Stamp;
use http::header::CONTENT_TYPE;
use serde::Serialize;
use serde_json::value::RawValue;
use uuid::Uuid;

use super::pointer::CommandId;
use crate::sql::commands::HandlerProgress;

/// The result of looking up a command.
#[derive(Debug)]
pub(super) enum Lookup {
    /// The command was never received, or its deduplication record has expired.
    Unknown,
    /// The command has finished and its stored request was deleted. Only its deduplication record remains.
    Gone,
    Known(CommandStatus),
}

/// A command, with the state and result of each of its handlers.
#[derive(Debug)]
pub(super) struct CommandStatus {
    pub(super) delivery: Uuid,
    pub(super) received_at: Stamp,
    pub(super) handlers: Vec<HandlerProgress>,
}

impl CommandStatus {
    /// Returns the command's overall state: the first entry of `states` that applies to any of its handlers. A command
    /// without a handler is reported as `held`, because it needs an operator's attention.
    ///
    /// A command has failed only if all its handlers have. Otherwise it had a part of its effect, which a caller who
    /// sends it again as a new command would repeat. A handler whose script skipped the command counts only if all did:
    /// the command then had no effect, and has failed.
    pub(super) fn state(&self) -> &'static str {
        let states = ["pending", "held", "uncertain", "failed", "completed"];
        let is_in = |state: &&str| self.handlers.iter().any(|work| work.state == *state);
        match states.into_iter().find(is_in) {
            Some("failed") if is_in(&"completed") => "uncertain",
            None if is_in(&"skipped") => "failed",
            state => state.unwrap_or("held"),
        }
    }

    /// Whether every handler has rejected the command itself, as with a declined payment. A failure that only an operator
    /// can fix, such as wrong credentials or a broken script, is not a rejection.
    pub(super) fn is_rejected(&self) -> bool {
        let has_rejected = |work: &HandlerProgress| {
            let is_about_command = match work.status {
                Some(status) => !matches!(status, 300..=399 | 401 | 405 | 407 | 508),
                None => !work.is_forward,
            };
            work.reason.as_deref() == Some("permanent") && is_about_command
        };
        self.state() == "failed"
            && self
                .handlers
                .iter()
                .filter(|work| work.state != "skipped")
                .all(has_rejected)
    }

    /// Whether every handler has either finished or is waiting for an operator.
    pub(super) fn is_settled(&self) -> bool {
        self.state() != "pending"
    }

    /// Builds the JSON body of the status response.
    pub(super) fn render(&self, CommandId { operation, key, .. }: &CommandId) -> String {
        let results = self.handlers.iter().map(HandlerResult::new).collect();
        let state = self.state();
        let command = Command {
            id: self.delivery,
            operation,
            key,
            state,
            received_at: self.received_at,
            results,
        };
        // Serialization can't fail, because the value contains only text and numbers.
        serde_json::to_string(&command).unwrap_or_default()
    }
}

#[derive(Serialize)]
struct Command<'a> {
    id: Uuid,
    operation: &'a str,
    key: &'a str,
    state: &'static str,
    received_at: Stamp,
    results: Vec<HandlerResult<'a>>,
}

/// A handler's result.
#[derive(Serialize)]
struct HandlerResult<'a> {
    handler: &'a str,
    state: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    decision: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<&'a str>,
    /// How to read `body`: `json`, `utf-8` or `base64`.
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    body: Option<ResultBody<'a>>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum ResultBody<'a> {
    Json(&'a RawValue),
    Text(&'a str),
    Base64(String),
}

impl<'a> HandlerResult<'a> {
    fn new(work: &'a HandlerProgress) -> Self {
        let result = work.result.as_ref();
        let content_type =
            result.and_then(|answer| answer.headers.get(CONTENT_TYPE)?.to_str().ok());
        let (encoding, body) = result.map(|answer| body(answer, content_type)).unzip();
        Self {
            handler: &work.handler,
            state: &work.state,
            reason: work.reason.as_deref(),
            decision: work.decision.as_deref(),
            error: work.error.as_deref(),
            status: result
                .map(|answer| answer.status.as_u16())
                .or(work.status.map(i16::unsigned_abs)),
            content_type,
            encoding,
            body,
        }
    }
}

fn body<'a>(answer: &'a Answer, content_type: Option<&str>) -> (&'static str, ResultBody<'a>) {
    let essence = content_type
        .unwrap_or_default()
        .split(';')
        .next()
        .unwrap_or_default()
        .trim()
        .to_ascii_lowercase();
    let is_json = essence == "application/json" || essence.ends_with("+json");
    let json = is_json
        .then(|| serde_json::from_slice(&answer.body).ok())
        .flatten();
    match (json, std::str::from_utf8(&answer.body)) {
        (Some(json), _) => ("json", ResultBody::Json(json)),
        (None, Ok(text)) => ("utf-8", ResultBody::Text(text)),
        (None, Err(_)) => ("base64", ResultBody::Base64(STANDARD.encode(&answer.body))),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use chrono::DateTime;
    use http::{HeaderValue, StatusCode};

    use super::*;

    fn status(handlers: Vec<HandlerProgress>) -> CommandStatus {
        CommandStatus {
            delivery: Uuid::nil(),
            received_at: Stamp(DateTime::UNIX_EPOCH),
            handlers,
        }
    }

    fn work(state: &str, result: Option<(&'static str, &'static [u8])>) -> HandlerProgress {
        let result = result.map(|(content_type, body)| Answer {
            status: StatusCode::CREATED,
            headers: [(CONTENT_TYPE, HeaderValue::from_static(content_type))]
                .into_iter()
                .collect(),
            body: Bytes::from_static(body),
        });
        HandlerProgress {
            handler: "h".into(),
            is_forward: true,
            state: state.into(),
            reason: None,
            decision: None,
            error: None,
            status: None,
            result,
        }
    }

    #[test]
    fn command_state_is_derived_from_the_states_of_its_handlers() {
        let state = |states: &[&str]| {
            status(states.iter().map(|state| work(state, None)).collect()).state()
        };
        assert_eq!(state(&["completed", "completed"]), "completed");
        assert_eq!(state(&["completed", "pending", "failed"]), "pending");
        assert_eq!(state(&["failed", "uncertain"]), "uncertain");
        assert_eq!(state(&["failed", "completed"]), "uncertain");
        assert_eq!(state(&["failed", "failed"]), "failed");
        assert_eq!(state(&["uncertain", "held"]), "held");
        assert_eq!(
            [state(&["skipped", "completed"]), state(&["skipped"])],
            ["completed", "failed"]
        );
        assert_eq!(state(&[]), "held", "no handler took it");
    }

    #[test]
    fn command_counts_as_rejected_only_if_a_permanent_failure_concerns_the_command() {
        let is_rejected = |state: &str, reason: &str, code: Option<i16>| {
            status(vec![HandlerProgress {
                reason: Some(reason.into()),
                status: code,
                ..work(state, None)
            }])
            .is_rejected()
        };
        assert!(is_rejected("failed", "permanent", Some(402)));
        assert!(!is_rejected("failed", "permanent", Some(401)));
        assert!(
            !is_rejected("failed", "permanent", None),
            "the forward sent nothing"
        );
        assert!(!is_rejected("failed", "exhausted", Some(402)));
        assert!(!is_rejected("uncertain", "permanent", Some(402)));
    }

    #[test]
    fn command_result_is_encoded_as_json_text_or_base64() {
        let render = |content_type, body| {
            let pointer = CommandId {
                tenant: "a".into(),
                operation: "charge".into(),
                key: "k".into(),
            };
            let text = status(vec![work("completed", Some((content_type, body)))]).render(&pointer);
            let json: serde_json::Value = serde_json::from_str(&text).unwrap();
            (
                json["results"][0]["encoding"].as_str().unwrap().to_owned(),
                json["results"][0]["body"].to_string(),
                text,
            )
        };
        let (encoding, _, text) = render("application/json; charset=utf-8", b"{\"cents\": 1.00}");
        assert!(
            encoding == "json" && text.contains("{\"cents\": 1.00}"),
            "{text}"
        );
        assert_eq!(render("application/json", b"{").0, "utf-8");
        assert_eq!(render("text/plain", b"\"hi\"").1, r#""\"hi\"""#);
        assert_eq!(render("image/png", b"\xff").0, "base64");
    }
}
