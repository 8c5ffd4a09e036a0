//! The response of `/deliveries/{id}/sent`.

use hookgate_base::states;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::api::masking::HeaderLine;
use crate::features::deliveries::api::Body;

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

/// What the attempts of a delivery's forwards sent, the newest first.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct SentList {
    pub(crate) items: Vec<Sent>,
    /// Whether some are left out. The parameters `handler`, `event` and `run` lead to those.
    pub(crate) more: bool,
}

/// What some attempts of one job sent, or tried to send. They ran the same script with the same result.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Sent {
    pub(crate) handler: String,
    pub(crate) event: i32,
    pub(crate) run: i32,
    /// The attempts' numbers, in ascending order.
    pub(crate) attempts: Vec<i32>,
    /// `original`: there was no script. `transformed`: `message` is what the script made, apart from secrets.
    /// `inexact`: the script now makes `message`, which differs from that. `skipped`: the script skipped the event.
    /// `nothing`: nothing was sent, not even `message`. `erased` and `unavailable`: the message can't be shown.
    pub(crate) state: SentState,
    /// The state in words, with its cause.
    pub(crate) note: String,
    /// The same as the attempts' `script`.
    pub(crate) script: Option<Uuid>,
    pub(crate) message: Option<SentMessage>,
}

/// What a script returned. A part that is null was left to the forward. Secrets read `***`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct SentMessage {
    pub(crate) method: Option<String>,
    pub(crate) path: Option<String>,
    /// Without `?`.
    pub(crate) query: Option<String>,
    pub(crate) key: Option<String>,
    pub(crate) subject: Option<String>,
    pub(crate) args: Option<Vec<String>>,
    /// The script's headers.
    pub(crate) headers: Vec<HeaderLine>,
    pub(crate) removed_headers: Vec<String>,
    /// The names of the headers that the forward added: from its `headers` and `auth`, the signature, and `hookgate-*`.
    /// Their values are not stored.
    #[serde(default)]
    pub(crate) forward_headers: Vec<String>,
    pub(crate) body: Option<Body>,
}
