//! The requests and responses of `/handlers` and `/workers`.

use chrono::{DateTime, Utc};
use hookgate_api::RequestBody;
use hookgate_api::confirmation::Confirmation;
use hookgate_base::late_work::Reason;
use hookgate_base::states;
use hookgate_store::sql::search::Stamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::FromRow;
use sqlx::types::Json;
use uuid::Uuid;

use crate::lanes::api::Ordering;

states! {
    /// What runs the jobs of a handler.
    enum HandlerKind {
        Rust = "rust",
        Forward = "forward",
        Pull = "pull",
    }
}

states! {
    /// The phases of a handler's outage.
    enum OutageState {
        Down = "down",
        CatchingUp = "catching_up",
    }
}

/// The outage of a handler that is not healthy.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct HandlerOutage {
    /// `down` while every event fails, and then `catching_up` until the backlog is gone.
    pub state: OutageState,
    /// When the failures began.
    pub since: Stamp,
    /// Why the latest attempt failed, such as `status 401`.
    pub cause: Option<String>,
    /// The number of the handler's unfinished jobs.
    #[serde(default)]
    pub pending: i64,
    /// While it is down: about when a job tests it next. Null if no failed job is left to test it with.
    pub next_test_at: Option<Stamp>,
    /// While it catches up: when an event succeeded again.
    pub recovered_at: Option<Stamp>,
    /// While it catches up: the highest value of `pending` since it recovered.
    pub peak_pending: Option<i64>,
    /// While it catches up: how long the rest takes at the speed so far. Null until the backlog has begun to shrink.
    pub seconds_left: Option<f64>,
}

/// The progress of a handler that runs the jobs which have waited for a pause.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PauseBacklog {
    pub resumed_at: Stamp,
    /// The number of the handler's unfinished jobs.
    pub pending: i64,
    /// The highest value of `pending` since it was resumed.
    pub peak_pending: i64,
    /// How long the rest takes at the speed so far. Null until the backlog has begun to shrink.
    pub seconds_left: Option<f64>,
}

/// The result of testing a handler at once.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct HandlerRetry {
    pub(super) handler: String,
    /// The number of jobs that now run early. It is 0 if no failed job was waiting for a retry or a circuit breaker,
    /// or if an operator has opened the breaker.
    pub(super) retried: usize,
}

/// A handler in an API response.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Handler {
    #[serde(flatten)]
    pub row: DeclaredHandler,
    /// The forward's destination URL, without credentials and query. Several servers are separated by commas. Null for
    /// other kinds of handlers, and for a forward that is not in this process's configuration.
    pub to: Option<String>,
    /// The target within the destination server, such as `topic hooks.{source}`. Omitted if the URL already identifies
    /// it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub place: Option<String>,
    /// The file of a forward's script, or `transform` if the script is in the configuration. Omitted if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transform: Option<String>,
    /// Omitted if the handler is healthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outage: Option<HandlerOutage>,
    /// Present while the handler catches up after a pause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after_pause: Option<PauseBacklog>,
}

/// A handler, and how many workers run it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, FromRow, JsonSchema)]
pub struct DeclaredHandler {
    pub name: String,
    pub kind: HandlerKind,
    /// The sources that the handler subscribes to: a name, or a pattern of names.
    pub from: String,
    pub events: Vec<String>,
    pub order: Ordering,
    /// The filter conditions that an event must meet to reach this handler, as written in the configuration.
    pub when: serde_json::Value,
    /// Whether the handler's responses are sent to the provider.
    pub(crate) respond: bool,
    pub release: i64,
    pub retired_at: Option<Stamp>,
    /// The forwards that have replaced this one, which then gets no new events.
    #[serde(default)]
    pub replaced_by: Vec<String>,
    /// The sources that the handler is subscribed to.
    pub sources: Vec<String>,
    /// The sources whose events the handler can't process now, because a pause applies.
    pub paused: Vec<String>,
    /// When the handler itself was paused, by whom and why.
    pub paused_at: Option<Stamp>,
    /// When that pause ends by itself.
    pub paused_until: Option<Stamp>,
    pub paused_by: Option<String>,
    pub paused_reason: Option<String>,
    /// The number of workers that run this handler and sent a heartbeat within their lease. If zero, the handler's jobs
    /// wait.
    pub live_workers: i64,
    /// Set if no live worker has been available to run this handler for at least a minute.
    #[schemars(with = "Option<Unserved>")]
    pub handler_unserved: Option<Json<Unserved>>,
}

/// A handler without a live worker.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Unserved {
    #[schemars(with = "Stamp")]
    pub since: DateTime<Utc>,
    /// The number of this handler's unfinished jobs.
    pub jobs: i64,
}

/// A worker process.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, FromRow, JsonSchema)]
pub(crate) struct Worker {
    pub(crate) id: Uuid,
    pub(crate) host: String,
    pub(crate) started_at: Stamp,
    pub(crate) heartbeat_at: Stamp,
    /// Whether the worker's last heartbeat is recent enough for its lease to be valid.
    pub(crate) alive: bool,
    pub(crate) stopping: bool,
    pub(crate) release: i64,
    pub(crate) config_hash: String,
    pub handlers: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RetireRequest {
    /// Retire the handler even if it may still be needed to undo external calls (durable steps) that jobs have made.
    #[serde(default)]
    pub force: bool,
    /// The number of jobs that you expect to be affected. If it is wrong by more than 10%, the request fails with 409
    /// and changes nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<i64>,
}

impl RequestBody for RetireRequest {
    const EXAMPLE: &'static str = r#"{"force": false}"#;
    const IS_OPTIONAL: bool = true;
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Retirement {
    pub handler: String,
    /// Whether this request retired the handler. False if it was retired before.
    pub changed: bool,
    pub cancelled: i64,
    /// The number of running jobs. They are not cancelled.
    pub running: i64,
    /// Whether more jobs remain to be cancelled. If true, repeat the request.
    pub more: bool,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RedriveRequest {
    /// The handler that takes the jobs over.
    pub to: String,
    /// Count the jobs without moving them.
    #[serde(default)]
    pub dry_run: bool,
    /// The number of jobs that you expect to be affected. If it is wrong by more than 10%, the request fails with 409
    /// and changes nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<i64>,
    /// The `confirmation` of the dry run. The request then does no more than that showed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirmation: Option<Confirmation>,
}

impl RequestBody for RedriveRequest {
    const EXAMPLE: &'static str = r#"{"to": "billing-2", "dry_run": true}"#;
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Handover {
    pub from: String,
    pub to: String,
    pub dry_run: bool,
    /// The number of jobs that were removed from the old handler. On a dry run: the number that were examined.
    pub moved: i64,
    /// The number of jobs that were created for the new handler.
    pub made: i64,
    /// Jobs that were not moved, for one of these reasons: the new handler does not subscribe to the event type, the
    /// payload is gone, the job has not been approved, or the job made external calls that were not undone.
    pub left: i64,
    /// The number of dead jobs that are not moved because they may have taken effect. Except on a dry run, `left`
    /// includes them.
    #[serde(default)]
    pub uncertain: i64,
    /// The number of other jobs that had been attempted. A moved one gets a new idempotency key, so it may repeat an effect.
    #[serde(default)]
    pub attempted: i64,
    /// The number of the old handler's jobs that are running. These jobs are not moved.
    pub running: i64,
    /// Whether more jobs remain to be moved. If true, repeat the request.
    pub more: bool,
    /// Set by a dry run. Send it with the real request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirmation: Option<Confirmation>,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct CatchUpRequest {
    /// Remove the events from the list of missed events without running them.
    pub dismiss: bool,
    /// Also run the `doubtful` events.
    pub force: bool,
    /// Only count the events.
    pub dry_run: bool,
    /// The `confirmation` of the dry run. The request then does no more than that showed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirmation: Option<Confirmation>,
}

impl RequestBody for CatchUpRequest {
    const EXAMPLE: &'static str = r#"{"dry_run": true}"#;
}

/// The result of catching up on events that a handler missed while a different configuration was active.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct CaughtUp {
    pub handler: String,
    /// The number of events that got a job.
    pub queued: i64,
    pub dismissed: i64,
    /// The number of events that can't run, because they have expired or were erased.
    pub gone: i64,
    /// The number of events that are still on the list.
    pub left: i64,
    /// The number of remaining events that could repeat an effect, or have one that nobody asked for.
    pub doubtful: i64,
    /// The number of remaining events that were skipped by the other configuration's `order` or script. Only a replay
    /// runs them.
    pub dropped: i64,
    /// The oldest 20 deliveries that are still on the list.
    pub deliveries: Vec<Uuid>,
    /// Those of `deliveries` that have a `doubtful` event.
    #[serde(default)]
    pub doubtful_deliveries: Vec<Uuid>,
    /// Why each of `deliveries` did not run by itself.
    #[serde(default)]
    pub reasons: Vec<MissedDelivery>,
    /// Whether more events remain to be run. If true, repeat the request.
    pub more: bool,
    /// Set by a dry run. Send it with the real request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirmation: Option<Confirmation>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct MissedDelivery {
    pub id: Uuid,
    pub reason: Reason,
}
