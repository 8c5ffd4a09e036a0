//! The requests and responses of `/replays`.

use hookgate_api::RequestBody;
use hookgate_api::confirmation::Confirmation;
use hookgate_base::states;
use hookgate_store::sql::search::Stamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sqlx::FromRow;
use uuid::Uuid;

use crate::bulk::BulkState;
use crate::filter::DeliveryFilter;
use crate::replay::PartState;
use crate::replay::api::Only;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct BulkReplayRequest {
    /// Selects the deliveries. Set at least one field.
    pub filter: DeliveryFilter,
    /// Deprecated: use `filter.state` and `run_delayed`. A value other than `all` replaces `filter.state` in choosing which
    /// jobs of the selected deliveries run.
    pub only: Only,
    /// Run only these handlers. Unless `filter.handler` is set, `filter.state` applies to each handler's own jobs.
    pub handlers: Option<Vec<String>>,
    /// Also run the handlers that have already finished a delivery, even under a former name, and restored deliveries
    /// whose idempotency records have expired. This option requires `confirmation` or `count`.
    pub force: bool,
    /// Also run the dead jobs that may have taken effect, which the plan calls `uncertain`. This option requires
    /// `confirmation` or `count`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub run_uncertain: bool,
    /// Also run events that do not match a handler's current `when` condition.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub run_filtered: bool,
    /// Also run the plan's `later_events` again, after the replayed events of the same objects. This option requires
    /// `confirmation` or `count`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub run_later_events: bool,
    /// Also run the jobs now that wait because of their handler's `delay` or `debounce`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub run_delayed: bool,
    /// Text for the audit trail, at most 500 characters.
    pub reason: Option<String>,
    /// The number of deliveries to replay per second, from 1 to 1,000. The default is 50.
    pub rate: Option<i32>,
    /// Only count the affected deliveries, without changing anything.
    pub plan: bool,
    /// The plan's `confirmation`. The replay then runs at most the deliveries of that plan.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirmation: Option<Confirmation>,
    /// The number of deliveries that you expect, accurate to within 10%. Either this or `confirmation` is required with
    /// `force`, `run_uncertain` or `run_later_events`, or if more than 1,000 match.
    pub count: Option<i64>,
}

impl RequestBody for BulkReplayRequest {
    const EXAMPLE: &'static str =
        r#"{"filter": {"source": "stripe", "state": "dead"}, "plan": true}"#;
}

/// The preview of a bulk replay.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ReplayPlan {
    /// The number of deliveries to replay.
    pub deliveries: i64,
    /// The number of those deliveries with a cancelled job that would run. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancelled: Option<i64>,
    /// The number with a dead job that later events have overtaken. The plan shows those as its later events.
    #[serde(skip)]
    pub(super) overtaken: i64,
    /// When the oldest and the newest of the deliveries to replay were received.
    pub oldest: Option<Stamp>,
    pub newest: Option<Stamp>,
    /// The number of selected deliveries that were already processed, counted once per handler. They run again only
    /// with `force`.
    pub done: i64,
    /// The number of restored deliveries that have jobs to replay, but whose idempotency records have expired. Running
    /// them may repeat their effects, so they are only replayed and included in `deliveries` with `force`.
    #[serde(default)]
    pub unguarded: i64,
    /// The number of deliveries with a dead job that may have taken effect. This covers jobs with the reason
    /// `transaction_escaped` or `poison`, jobs that were cancelled while running or after their worker was lost, and
    /// local commands that timed out or were killed by a signal. Such jobs run only with `run_uncertain`.
    #[serde(default)]
    pub uncertain: i64,
    /// The ids of the oldest 20 of those deliveries.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub uncertain_ids: Vec<Uuid>,
    #[serde(default)]
    pub later_events: LaterEvents,
    /// The estimated time to queue all the deliveries at the requested rate.
    pub seconds: i64,
    pub handlers: Vec<ReplayPart>,
    #[serde(default)]
    pub confirmation: Confirmation,
}

impl ReplayPlan {
    /// Whether events are skipped because they succeeded under a handler's former name.
    pub fn has_renamed(&self) -> bool {
        self.handlers
            .iter()
            .any(|part| part.state == PartState::Renamed)
    }
}

/// The events that are newer than a replayed event about the same object, and that its handler has already processed.
/// Each object is counted once per handler.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct LaterEvents {
    /// The number of objects that would end on an older event, unless `run_later_events` is set.
    pub objects: i64,
    /// The number of events that `run_later_events` adds for those objects.
    pub events: i64,
    /// The number of objects whose newest event runs again in any case, because their handler has `order = "latest"`.
    pub latest_objects: i64,
    /// The number of deliveries to replay that these counts leave out, because they could not be read in time.
    pub unchecked: i64,
}

/// The number of selected deliveries for one handler and one state.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReplayPart {
    pub handler: String,
    pub state: PartState,
    pub deliveries: i64,
    /// Whether the replay would run the handler for these deliveries.
    pub replayed: bool,
    /// Whether these are restored deliveries whose idempotency records have expired. Omitted if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unguarded: bool,
    /// Whether these deliveries are skipped because they do not match the handler's current condition. Omitted if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub excluded: bool,
    /// Whether these are finished jobs that the replay would run with `force`. Omitted if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_force: bool,
}

states! {
    /// What became of a delivery after a bulk replay queued its jobs. If several apply, the first is used.
    enum ReplayOutcome {
        Failed = "failed",
        Waiting = "waiting",
        Unhandled = "unhandled",
        Succeeded = "succeeded",
    }
}

/// The outcome of a bulk replay so far, in deliveries. `GET /deliveries?replay=NUMBER&replay_outcome=failed` lists those
/// of one count. Later events that run again are included, and expired deliveries are left out.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OutcomeCounts {
    /// All replayed jobs have finished without an error.
    pub succeeded: i64,
    /// A replayed job has failed, and is now dead or retrying.
    pub failed: i64,
    /// A replayed job is queued, running or held.
    pub waiting: i64,
    /// The application has no function for the event's type.
    pub unhandled: i64,
}

/// A bulk replay and its progress. It is `done` once it has queued all its jobs. `GET /replays/{id}/outcome` tells how they
/// ended.
#[derive(Debug, Serialize, Deserialize, FromRow, JsonSchema)]
pub struct BulkReplay {
    pub id: i64,
    pub state: BulkState,
    pub asked_at: Stamp,
    pub asked_by: String,
    pub reason: Option<String>,
    // Passed on as it is stored, because a gateway of another release may have written it.
    #[serde(flatten)]
    pub request: Value,
    /// The rate limit, in deliveries per second.
    pub rate: i32,
    /// The number of matching deliveries when the replay started.
    pub expected: i64,
    /// The number of deliveries that were replayed so far.
    pub replayed: i64,
    /// The number of jobs created so far. `redriven` counts requeued dead jobs, and `hastened` counts waiting jobs
    /// whose wait was cut short.
    pub queued: i64,
    pub redriven: i64,
    pub hastened: i64,
    /// The plan's `unguarded` when the replay started. Without `force`, these deliveries are skipped.
    #[serde(default)]
    pub unguarded: i64,
    /// The plan's `uncertain` when the replay started. Without `run_uncertain`, these jobs are skipped.
    #[serde(default)]
    pub uncertain: i64,
    pub(super) ended_at: Option<Stamp>,
}
