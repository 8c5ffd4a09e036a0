//! The request and the response of `/trials`.

use hookgate_api::RequestBody;
use hookgate_api::masking::HeaderLine;
use hookgate_base::states;
use hookgate_operations::deliveries::api::Body;
use hookgate_store::sql::search::Stamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// What to try, and on which stored events.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct TrialRequest {
    /// A forward or pull handler in this process's configuration. The trial uses its other settings, and compares the
    /// results with those of the deployed handler.
    pub(super) handler: Option<String>,
    /// Only the events of this source, template or endpoint.
    pub(super) source: Option<String>,
    /// Only the events of this delivery.
    pub(super) delivery: Option<Uuid>,
    /// The value of `when`, in TOML. Empty for no condition. The default is the handler's.
    pub(super) when: Option<String>,
    /// The text of a script. Empty for no script. The default is the handler's.
    pub(super) script: Option<String>,
    /// The `next` value from the previous response.
    pub(super) cursor: Option<String>,
}

impl RequestBody for TrialRequest {
    const EXAMPLE: &'static str = r#"{"when": "{ json = '/livemode', equals = true }"}"#;
}

/// A preview of how stored events would be handled, newest delivery first.
#[derive(Default, Serialize, JsonSchema)]
pub(super) struct Trial {
    /// The handler's condition and script in this process's configuration.
    pub(super) deployed: Option<DeployedText>,
    /// Why the condition or the script can't be used. There are then no items.
    pub(super) error: Option<String>,
    /// The lines for the configuration file.
    pub(super) toml: String,
    pub(super) items: Vec<TriedEvent>,
    /// The cursor for further events. A trial ends after 25 events or about three seconds.
    pub(super) next: Option<String>,
}

/// A handler's condition and script.
#[derive(Serialize, JsonSchema)]
pub(super) struct DeployedText {
    pub(super) when: String,
    /// How many conditions are left out of `when`, because they compare a credential. They apply in every trial.
    pub(super) hidden_conditions: usize,
    /// The text of the script. Null if the handler is not a forward.
    pub(super) script: Option<String>,
    /// The secrets in `transform_env`. A trial's scripts get `***` for each.
    pub(super) secrets: Vec<String>,
}

/// An event in a trial.
#[derive(Serialize, JsonSchema)]
pub(super) struct TriedEvent {
    pub(super) delivery: Uuid,
    /// The event's position in its batch, from 0. Null if the request is not a batch, or can't be read.
    pub(super) event: Option<i32>,
    pub(super) source: String,
    pub(super) event_type: Option<String>,
    pub(super) received_at: Stamp,
    pub(super) tried: TrialResult,
    /// The result of the handler as it is deployed, if that differs.
    pub(super) deployed: Option<TrialResult>,
}

states! {
    enum TrialOutcome {
        Matched = "matched",
        Filtered = "filtered",
        Sent = "sent",
        Held = "held",
        Parked = "parked",
        Duplicate = "duplicate",
        Skipped = "skipped",
        Failed = "failed",
        Unavailable = "unavailable",
    }
}

/// A preview of how an event would be handled.
#[derive(Clone, Serialize, JsonSchema)]
pub(super) struct TrialResult {
    /// `matched`: no condition excludes the event, and there is no forward or script. `filtered`: it is excluded.
    /// `sent`: `message` would be sent. `skipped` and `failed`: the script skipped the event or failed. `unavailable`:
    /// the event can't be read. `held`: the job would wait for approval. `parked`: the delivery is a conflict.
    /// `duplicate`: the event had already been received.
    pub(super) outcome: TrialOutcome,
    /// An explanation of the outcome: the conditions that the event does not meet, the script's error, why the event
    /// can't be read, or how it is sent.
    pub(super) reasons: Vec<String>,
    /// What the script wrote to `console`.
    pub(super) log: Vec<String>,
    /// The message that would be sent. If a batch is sent as a whole, only its first matching event has this field.
    pub(super) message: Option<TrialMessage>,
}

impl TrialResult {
    pub(super) fn new(outcome: TrialOutcome, reasons: Vec<String>) -> Self {
        Self {
            outcome,
            reasons,
            log: Vec::new(),
            message: None,
        }
    }
}

/// What a first attempt would send. Credentials, and the values that the forward's settings add, are shown as `***`.
#[derive(Clone, PartialEq, Serialize, JsonSchema)]
pub(super) struct TrialMessage {
    /// The request method. Only set for HTTP.
    pub(super) method: Option<String>,
    pub(super) url: String,
    pub(super) key: Option<String>,
    pub(super) subject: Option<String>,
    pub(super) args: Option<Vec<String>>,
    pub(super) headers: Vec<HeaderLine>,
    pub(super) body: Body,
}
