//! The requests and responses of `/held`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use sqlx::FromRow;
use uuid::Uuid;

use crate::api::{RequestBody, Stamp};
use crate::states::states;

states! {
    /// What was decided about a held job. `waiting` means that there is no decision yet.
    enum HeldState {
        Waiting = "waiting",
        Approved = "approved",
        Confirmed = "confirmed",
        Rejected = "rejected",
        Expired = "expired",
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, FromRow, JsonSchema)]
#[schemars(rename = "HoldRow")]
pub(crate) struct HeldJob {
    pub(crate) id: i64,
    pub(crate) delivery: Uuid,
    pub(crate) event: i32,
    /// The run number: 0 for the original job, and higher for a rerun by a replay.
    pub(crate) run: i32,
    pub(crate) source: String,
    pub(crate) handler: String,
    pub(crate) event_type: Option<String>,
    /// The event's id at its provider.
    pub(crate) provider_id: Option<String>,
    pub(crate) state: HeldState,
    pub(crate) held_at: Stamp,
    pub(crate) expires_at: Option<Stamp>,
    /// Why the job needs approval after an attempt that may have taken effect. Null if the job is waiting for approval
    /// of its first run.
    pub(crate) why: Option<String>,
    /// The name of the durable step whose call may have taken effect. A decision applies to that call alone.
    pub(crate) step: Option<String>,
    pub(crate) decided_at: Option<Stamp>,
    pub(crate) decided_by: Option<String>,
    pub(crate) reason: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct DecisionRequest {
    /// The reason to store with the decision, at most 500 characters.
    pub(crate) reason: String,
    /// Only for `confirm`: the result of the call that did happen, as any JSON value. A durable step returns it to its
    /// handler. For a forward, it takes the place of the destination's response.
    #[schemars(with = "Option<Value>")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) result: Option<Box<RawValue>>,
}

impl RequestBody for DecisionRequest {
    const EXAMPLE: &'static str = r#"{"reason": "agreed by phone"}"#;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct DecisionMade {
    pub(crate) id: i64,
    pub(crate) state: HeldState,
}
