//! `POST /handlers/{name}/retire` and `/redrive`: retire a handler, or move its jobs to another handler. `crate::operations`
//! does the work and writes the audit entries.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::redrive::Redriven;
use super::retire::Retired;
use crate::api::Operator;
use crate::api::auth::{MayOperate, Role};
use crate::api::body::{Body, RequestBody};
use crate::api::confirmation::confirm_jobs;
use crate::api::error::ApiError;
use crate::api::path::Path;
use crate::api::routes::Routes;
use crate::operations::jobs::Chosen;

#[rustfmt::skip]
pub(super) fn table(routes: Routes) -> Routes {
    routes
        .get("/handlers", "Lists the handlers", &[], super::lists::handlers)
        .post(Role::Operate, "/handlers/{name}/retire", "Ends a handler's subscriptions, and cancels its queued jobs", retire)
        .post(Role::Operate, "/handlers/{name}/redrive", "Moves a handler's queued and dead jobs to another one", redrive)
        .get("/workers", "Lists the workers, the longest running first", &[], super::lists::workers)
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "RetireRequest")]
pub(crate) struct Retiring {
    /// Retire the handler even if it may still be needed to undo external calls (durable steps) that jobs have made.
    #[serde(default)]
    force: bool,
    /// The number of jobs that you expect to be affected. If it is wrong by more than 10%, the request fails with 409
    /// and changes nothing.
    count: Option<i64>,
}

impl RequestBody for Retiring {
    const EXAMPLE: &'static str = r#"{"force": false}"#;
    const IS_OPTIONAL: bool = true;
}

#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Retirement {
    handler: String,
    /// Whether this request retired the handler. False if it was retired before.
    changed: bool,
    cancelled: i64,
    /// The number of running jobs. They are not cancelled.
    running: i64,
    /// Whether more jobs remain to be cancelled. If true, repeat the request.
    more: bool,
}

pub(crate) async fn retire(
    State(operator): State<Arc<Operator>>,
    caller: MayOperate,
    Path(name): Path<String>,
    Body(Retiring { force, count }): Body<Retiring>,
) -> Result<Json<Retirement>, ApiError> {
    if let Some(count) = count {
        let queued = Chosen { handler: Some(name.clone()), ..Chosen::default() };
        confirm_jobs(crate::operations::jobs::count_cancellable(&operator.pool, &queued).await?.cancelled, count)?;
    }
    let Retired { changed, jobs } = super::retire::retire(&operator.pool, &name, &caller.name, force).await?;
    Ok(Json(Retirement { handler: name, changed, cancelled: jobs.cancelled, running: jobs.running, more: jobs.more }))
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RedriveRequest {
    /// The handler that takes the jobs over.
    to: String,
    /// Count the jobs without moving them.
    #[serde(default)]
    dry_run: bool,
    /// The number of jobs that you expect to be affected. If it is wrong by more than 10%, the request fails with 409
    /// and changes nothing.
    count: Option<i64>,
}

impl RequestBody for RedriveRequest {
    const EXAMPLE: &'static str = r#"{"to": "billing-2", "dry_run": true}"#;
}

#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Handover {
    from: String,
    to: String,
    dry_run: bool,
    /// The number of jobs that were removed from the old handler. On a dry run: the number that were examined.
    moved: i64,
    /// The number of jobs that were created for the new handler.
    made: i64,
    /// Jobs that were not moved, for one of these reasons: the new handler does not take the event type, the payload is
    /// gone, the job has not been approved, or the job made external calls that were not undone.
    left: i64,
    /// The number of the old handler's jobs that are running. These jobs are not moved.
    running: i64,
    /// Whether more jobs remain to be moved. If true, repeat the request.
    more: bool,
}

pub(crate) async fn redrive(
    State(operator): State<Arc<Operator>>,
    caller: MayOperate,
    Path(name): Path<String>,
    Body(asked): Body<RedriveRequest>,
) -> Result<Json<Handover>, ApiError> {
    let RedriveRequest { to, dry_run, count } = asked;
    let redrive =
        |dry_run| super::redrive::redrive(&operator.pool, &operator.data_keys, &name, &to, &caller.name, dry_run);
    if let Some(count) = count {
        confirm_jobs(redrive(true).await?.moved, count)?;
    }
    let Redriven { moved, made, left, running, more } = redrive(dry_run).await?;
    if made > 0 {
        (operator.work_queued)();
    }
    Ok(Json(Handover { from: name, to, dry_run, moved, made, left, running, more }))
}
