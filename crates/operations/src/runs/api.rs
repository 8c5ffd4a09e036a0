//! The type that `/runs/{task}` sends.

use hookgate_store::sql::search::Stamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::FromRow;
use uuid::Uuid;

use crate::approval::api::HeldState;
use crate::deliveries::api::DeliveryState;

/// A request that a service or agent sent as part of a task, or a call of a tool.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, FromRow, JsonSchema)]
pub struct Call {
    pub(super) id: Uuid,
    pub called_at: Stamp,
    /// The task. Null if a tool was called without one.
    pub task: Option<String>,
    pub step: Option<String>,
    /// The tool that was called. Null for a plain request.
    pub tool: Option<String>,
    /// The source, or the proxy of a tool's route.
    pub source: String,
    pub tenant: String,
    pub operation: String,
    pub key: Option<String>,
    /// `accepted` if this call created the delivery, or `duplicate` if it repeated an earlier call. Any other value is
    /// the reason why the call was rejected. For a route it is the proxy's outcome, such as `sent`, `replayed` or
    /// `held`.
    pub outcome: String,
    pub delivery: Option<Uuid>,
    /// The delivery's current state. Null if the call was rejected or the delivery has been deleted.
    pub state: Option<DeliveryState>,
    /// For a call to a proxy route: the status of the API's response.
    pub status: Option<i16>,
    /// The id of the delivery's latest hold, or of the hold on a call to a proxy route.
    pub hold: Option<i64>,
    /// The current state of that hold.
    pub hold_state: Option<HeldState>,
    /// Whether that hold is about an attempt that may have taken effect.
    #[serde(default)]
    pub hold_uncertain: bool,
}
