//! The requests and responses of `/replays`.

use hookgate_store::sql::search::Stamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sqlx::FromRow;
use uuid::Uuid;

use crate::api::RequestBody;
use crate::features::bulk::BulkState;
use crate::features::filter::DeliveryFilter;
use crate::features::replay::PartState;
use crate::features::replay::api::Only;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct BulkReplayRequest {
    /// Selects the deliveries. Set at least one field.
    pub(super) filter: DeliveryFilter,
    /// Selects the jobs to run by their state.
    pub(super) only: Only,
    /// Run only these handlers. Unless `filter.handler` is set, `filter.state` applies to each handler's own jobs.
    pub(super) handlers: Option<Vec<String>>,
    /// Also run the handlers that have already finished a delivery, and restored deliveries whose idempotency records
    /// have expired. This option requires `count`.
    pub(super) force: bool,
    /// Also run the dead jobs that may have taken effect, which the plan calls `uncertain`. This option requires
    /// `count`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) run_uncertain: bool,
    /// Also run events that do not match a handler's current `when` condition.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) run_filtered: bool,
    /// Text for the audit trail, at most 500 characters.
    pub(super) reason: Option<String>,
    /// The number of deliveries to replay per second, from 1 to 1,000. The default is 50.
    pub(super) rate: Option<i32>,
    /// Only count the affected deliveries, without changing anything.
    pub(super) plan: bool,
    /// The number of deliveries that you expect, accurate to within 10%. Required with `force` or `run_uncertain`, or
    /// if more than 1,000 match.
    pub(super) count: Option<i64>,
}

impl RequestBody for BulkReplayRequest {
    const EXAMPLE: &'static str =
        r#"{"filter": {"source": "stripe", "state": "dead"}, "plan": true}"#;
}

/// The preview of a bulk replay.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(super) struct ReplayPlan {
    /// The number of deliveries to replay.
    pub(super) deliveries: i64,
    /// The number of those deliveries with a cancelled job that would run. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) cancelled: Option<i64>,
    /// When the oldest and the newest of the deliveries to replay were received.
    pub(super) oldest: Option<Stamp>,
    pub(super) newest: Option<Stamp>,
    /// The number of selected deliveries that were already processed, counted once per handler. They run again only
    /// with `force`.
    pub(super) done: i64,
    /// The number of restored deliveries that have jobs to replay, but whose idempotency records have expired. Running
    /// them may repeat their effects, so they are only replayed and included in `deliveries` with `force`.
    #[serde(default)]
    pub(super) unguarded: i64,
    /// The number of deliveries with a dead job that may have taken effect. This covers jobs with the reason
    /// `transaction_escaped` or `poison`, jobs that were cancelled while running or after their worker was lost, and
    /// local commands that timed out or were killed by a signal. Such jobs run only with `run_uncertain`.
    #[serde(default)]
    pub(super) uncertain: i64,
    /// The ids of the oldest 20 of those deliveries.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) uncertain_ids: Vec<Uuid>,
    /// The estimated time to queue all the deliveries at the requested rate.
    pub(super) seconds: i64,
    pub(super) handlers: Vec<ReplayPart>,
}

/// The number of selected deliveries for one handler and one state.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct ReplayPart {
    pub(super) handler: String,
    pub(super) state: PartState,
    pub(super) deliveries: i64,
    /// Whether the replay would run the handler for these deliveries.
    pub(super) replayed: bool,
    /// Whether these are restored deliveries whose idempotency records have expired. Omitted if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) unguarded: bool,
    /// Whether these deliveries are skipped because they do not match the handler's current condition. Omitted if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) excluded: bool,
}

/// A bulk replay and its progress.
#[derive(Debug, Serialize, Deserialize, FromRow, JsonSchema)]
pub(super) struct BulkReplay {
    pub(super) id: i64,
    pub(super) state: BulkState,
    pub(super) asked_at: Stamp,
    pub(super) asked_by: String,
    pub(super) reason: Option<String>,
    // Passed on as it is stored, because a gateway of another release may have written it.
    #[serde(flatten)]
    pub(super) request: Value,
    /// The rate limit, in deliveries per second.
    pub(super) rate: i32,
    /// The number of matching deliveries when the replay started.
    pub(super) expected: i64,
    /// The number of deliveries that were replayed so far.
    pub(super) replayed: i64,
    /// The number of jobs created so far. `redriven` counts requeued dead jobs, and `hastened` counts waiting jobs
    /// whose wait was cut short.
    pub(super) queued: i64,
    pub(super) redriven: i64,
    pub(super) hastened: i64,
    /// The plan's `unguarded` when the replay started. Without `force`, these deliveries are skipped.
    #[serde(default)]
    pub(super) unguarded: i64,
    /// The plan's `uncertain` when the replay started. Without `run_uncertain`, these jobs are skipped.
    #[serde(default)]
    pub(super) uncertain: i64,
    pub(super) ended_at: Option<Stamp>,
}
