//! The requests and responses of `/jobs` and `/dead`.

use hookgate_api::RequestBody;
use hookgate_api::confirmation::Confirmation;
use hookgate_base::states;
use hookgate_store::sql::JobKey;
use hookgate_store::sql::search::Stamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::FromRow;
use uuid::Uuid;

use crate::filter::DeliveryFilter;

states! {
    /// The state of an unfinished job.
    enum QueuedState {
        Ready = "ready",
        Running = "running",
        Waiting = "waiting",
        Held = "held",
    }
}

/// An unfinished job.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, FromRow, JsonSchema)]
pub struct QueuedJob {
    pub delivery: Uuid,
    pub event: i32,
    #[serde(skip)]
    pub subscription: i32,
    /// The run number: 0 for the original job, and higher for a rerun by a replay.
    pub run: i32,
    pub source: String,
    pub handler: String,
    pub state: QueuedState,
    /// Whether the job can't start because its handler, source or subscription is paused, or a global pause is active.
    pub paused: bool,
    pub attempt: i32,
    pub failures: i32,
    pub(crate) rescues: i32,
    pub due: Stamp,
    pub(crate) snoozed_until: Option<Stamp>,
    pub started_at: Option<Stamp>,
    pub worker: Option<Uuid>,
    pub lane: Option<String>,
    pub(crate) seq: Option<i64>,
    pub out_of_order: bool,
}

/// An entry in the list of all dead jobs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, FromRow, JsonSchema)]
pub(crate) struct DeadJob {
    pub(crate) delivery: Uuid,
    pub(crate) event: i32,
    #[serde(skip)]
    pub(crate) subscription: i32,
    pub(crate) run: i32,
    pub(crate) source: String,
    pub(crate) handler: String,
    pub(crate) attempt: i32,
    pub(crate) reason: String,
    pub(crate) error: Option<String>,
    /// The handler that took over this job, if any.
    pub(crate) redriven_to: Option<String>,
    pub(crate) died_at: Stamp,
    /// When an operator dismissed the job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) dismissed_at: Option<Stamp>,
    pub(crate) lane: Option<String>,
    pub(crate) seq: Option<i64>,
}

/// Selects the jobs to cancel: either the jobs of one delivery, or queued jobs filtered by handler, source and tenant.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CancelRequest {
    /// The delivery whose jobs are cancelled. Those that have already failed permanently are dismissed.
    /// Without it, `handler`, `source` or `tenant` is needed.
    pub delivery: Option<String>,
    /// Cancel only jobs of the delivery's event with this index, counted from 0.
    pub event: Option<i32>,
    /// Cancel only jobs of this run of the delivery. Run 0 is the original run, before any replay.
    pub run: Option<i32>,
    pub handler: Option<String>,
    pub source: Option<String>,
    /// Cancel only jobs of this tenant's endpoints and sources.
    pub tenant: Option<String>,
    /// Cancel running jobs, too. Their results are discarded, and their writes through `cx.tx()` are rolled back. A
    /// local command is stopped.
    #[serde(default)]
    pub running: bool,
    /// Count the jobs without cancelling them.
    #[serde(default)]
    pub dry_run: bool,
    /// The number of jobs that you expect to cancel. If it is wrong by more than 10%, the request fails with 409 and
    /// changes nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<i64>,
    /// The `confirmation` of the dry run. The request then does no more than that showed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirmation: Option<Confirmation>,
    /// The reason to store with each job, at most 500 characters.
    pub reason: Option<String>,
}

impl RequestBody for CancelRequest {
    const EXAMPLE: &'static str = r#"{"handler": "billing", "dry_run": true}"#;
}

/// The most jobs that one transaction cancels beyond its batch.
pub const MAX_TAIL_JOBS: usize = 10_000;

/// Jobs that are cancelled in one transaction. Those that have ended meanwhile are left out.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CancelListRequest {
    /// Up to 10,000 jobs, identified as in `GET /jobs`.
    pub jobs: Vec<NamedJob>,
    /// Cancel running jobs, too.
    #[serde(default)]
    pub running: bool,
    /// The reason to store with each job, at most 500 characters.
    pub reason: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NamedJob {
    pub delivery: Uuid,
    pub event: i32,
    pub run: i32,
    pub handler: String,
}

impl RequestBody for CancelListRequest {
    const EXAMPLE: &'static str = r#"{"jobs": [{"delivery": "01998f6e-7a11-7c3e-9d0b-2f4c1a7be502", "event": 0, "run": 0, "handler": "billing"}]}"#;
    const MAX_BYTES: usize = hookgate_api::MAX_BULK_BODY_BYTES;
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Cancelled")]
pub struct CancelResult {
    pub dry_run: bool,
    /// The number of cancelled jobs. A dry run counts the jobs that would be cancelled.
    pub cancelled: i64,
    /// The number of running jobs that were not cancelled.
    pub running: i64,
    /// Whether more jobs remain to be cancelled. If true, repeat the request.
    pub more: bool,
    /// With `delivery`: the number of dead jobs that were dismissed, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dismissed: Option<i64>,
    /// Set by a dry run. Send it with the real request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirmation: Option<Confirmation>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ForgetTypeRequest {
    /// An event type; `*` matches any characters.
    pub event: String,
}

impl RequestBody for ForgetTypeRequest {
    const EXAMPLE: &'static str = r#"{"event": "invoice.created"}"#;
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ForgottenTypes {
    /// The matching types that the handler had accepted.
    pub types: Vec<String>,
    /// The number of failed jobs that are tried again now. They end as `unhandled`.
    pub retried: i64,
    /// The number of dead jobs that were dismissed.
    pub dismissed: i64,
}

/// Selects the dead jobs to dismiss.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DismissJobsRequest {
    /// Takes the same fields as the filter of a replay. `{"state": "dead"}` selects all dead jobs.
    pub filter: DeliveryFilter,
    /// With one id in `filter.ids`: dismiss only the jobs of the event with this index, counted from 0.
    pub event: Option<i32>,
    /// Count the jobs without dismissing them.
    #[serde(default)]
    pub dry_run: bool,
    /// The number of jobs that you expect to dismiss. If it is wrong by more than 10%, the request fails with 409 and
    /// changes nothing.
    pub count: Option<i64>,
    /// The `confirmation` of the dry run. The request then does no more than that showed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirmation: Option<Confirmation>,
    /// The reason, for the audit log. At most 500 characters.
    pub reason: Option<String>,
}

impl RequestBody for DismissJobsRequest {
    const EXAMPLE: &'static str =
        r#"{"filter": {"state": "dead", "status": "422"}, "dry_run": true}"#;
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct DismissResult {
    pub dry_run: bool,
    /// The number of dismissed jobs. A dry run counts the jobs that would be dismissed.
    pub dismissed: i64,
    /// Set by a dry run. Send it with the real request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirmation: Option<Confirmation>,
}

impl QueuedJob {
    pub fn key(&self) -> JobKey {
        JobKey {
            delivery: self.delivery,
            event: self.event,
            subscription: self.subscription,
            run: self.run,
        }
    }
}

impl DeadJob {
    pub(crate) fn key(&self) -> JobKey {
        JobKey {
            delivery: self.delivery,
            event: self.event,
            subscription: self.subscription,
            run: self.run,
        }
    }
}
