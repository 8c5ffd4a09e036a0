//! The type that `/runs/{task}` sends.

use hookgate_store::sql::search::Stamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::FromRow;
use uuid::Uuid;

use crate::features::approval::api::HeldState;
use crate::features::deliveries::api::DeliveryState;

/// A request that a service or agent sent as part of a task, or a call of a tool.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, FromRow, JsonSchema)]
pub(super) struct Call {
    pub(super) id: Uuid,
    pub(super) called_at: Stamp,
    /// `None` if a tool was called without a task.
    pub(super) task: Option<String>,
    pub(super) step: Option<String>,
    /// The tool that was called. `None` for a plain request.
    pub(super) tool: Option<String>,
    /// The source, or the proxy of a tool's route.
    pub(super) source: String,
    pub(super) tenant: String,
    pub(super) operation: String,
    pub(super) key: Option<String>,
    /// `accepted` if this call created the delivery, or `duplicate` if it repeated an earlier call. Any other value is
    /// the reason why the call was refused. For a route it is the proxy's outcome, such as `sent`, `replayed` or `held`.
    pub(super) outcome: String,
    pub(super) delivery: Option<Uuid>,
    /// The delivery's state now. `None` if the call was refused, or the delivery is deleted.
    pub(super) state: Option<DeliveryState>,
    /// The status with which the API answered a route's call.
    pub(super) status: Option<i16>,
    /// The delivery's latest hold, or the one that held a route's call.
    pub(super) hold: Option<i64>,
    /// That hold's state now.
    pub(super) hold_state: Option<HeldState>,
    /// Whether that hold is about an attempt that may have taken effect.
    #[serde(default)]
    pub(super) hold_uncertain: bool,
}
