//! The response of `/deliveries/{id}/sent`.

use hookgate_api::masking::HeaderLine;
use hookgate_base::states;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::deliveries::api::Body;

states! {
    enum SentState {
        Original = "original",
        Transformed = "transformed",
        Inexact = "inexact",
        Skipped = "skipped",
        Nothing = "nothing",
        Erased = "erased",
        Unavailable = "unavailable",
    }
}

/// The messages that forwards sent for a delivery, newest first.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SentList {
    pub items: Vec<Sent>,
    /// Whether the list is incomplete. Use the `handler`, `event` and `run` parameters to select the others.
    pub more: bool,
}

/// The message that a job sent or tried to send. Attempts that ran the same script with the same result are grouped.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Sent {
    pub handler: String,
    pub event: i32,
    pub run: i32,
    /// The attempts' numbers, in ascending order.
    pub attempts: Vec<i32>,
    /// `original`: there was no script. `transformed`: `message` is the script's output, with secrets masked.
    /// `inexact`: `message` is what the script produces now, which differs from what was sent. `skipped`: the script
    /// skipped the event. `nothing`: nothing was sent, even if `message` is set. `erased` and `unavailable`: the
    /// message can't be shown.
    pub state: SentState,
    /// A human-readable explanation of the state.
    pub note: String,
    /// The same as the attempts' `script`.
    pub script: Option<Uuid>,
    pub message: Option<SentMessage>,
}

/// The output of a script. A null field means that the forward's default was used. Secrets are shown as `***`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SentMessage {
    pub method: Option<String>,
    pub path: Option<String>,
    /// The query string, without `?`.
    pub query: Option<String>,
    pub key: Option<String>,
    pub subject: Option<String>,
    pub args: Option<Vec<String>>,
    /// The script's headers.
    pub headers: Vec<HeaderLine>,
    pub removed_headers: Vec<String>,
    /// The names of the headers that the forward added: from its `headers` and `auth`, the signature, and `hookgate-*`.
    /// Their values are not stored.
    #[serde(default)]
    pub forward_headers: Vec<String>,
    pub body: Option<Body>,
}
