//! `POST /deliveries/{id}/replay`: runs one delivery's handlers again. This module parses the request.
//! `operations/replay/mod.rs` performs the replay and records it in the audit trail.

use std::sync::Arc;

use axum::extract::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ReplayError, Replayed};
use crate::api::Operator;
use crate::api::auth::{MayOperate, Role};
use crate::api::body::{Body, RequestBody};
use crate::api::error::ApiError;
use crate::api::openapi::Accepted;
use crate::api::path::Path;
use crate::api::routes::Routes;
use crate::operations::deliveries::routes::{DeliveryId, NO_DELIVERY};

#[rustfmt::skip]
pub(super) fn table(routes: Routes) -> Routes {
    routes
        .post(Role::Operate, "/deliveries/{id}/replay", "Runs a delivery's handlers again", post_replay)
}

/// The options of a replay. With `{}` or an empty body, the replay runs the handlers that have not succeeded yet.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReplayRequest {
    /// Run only these handlers. A handler named here runs even if its condition filtered the event out.
    handlers: Option<Vec<String>>,
    /// Also run the handlers that have already finished this delivery.
    #[serde(default)]
    force: bool,
}

impl RequestBody for ReplayRequest {
    const EXAMPLE: &'static str = r#"{"handlers": ["billing"], "force": true}"#;
    const IS_OPTIONAL: bool = true;
}

#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Replayed")]
pub(crate) struct ReplayResponse {
    /// The replay's run number. It is set only if `force` made a finished job run again.
    run: Option<i32>,
    /// Handlers that got a new job.
    queued: Vec<String>,
    /// Handlers whose dead job was queued again.
    redriven: Vec<String>,
    /// Handlers whose waiting job was rescheduled to run now.
    hastened: Vec<String>,
    skipped: Vec<Skipped>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct Skipped {
    handler: String,
    why: &'static str,
}

pub(crate) async fn post_replay(
    State(operator): State<Arc<Operator>>,
    caller: MayOperate,
    Path(DeliveryId(id)): Path<DeliveryId>,
    Body(asked): Body<ReplayRequest>,
) -> Result<Accepted<ReplayResponse>, ApiError> {
    let request = super::Request { handlers: asked.handlers, force: asked.force };
    let done = super::replay_delivery(&operator.pool, &operator.data_keys, id, &request, &caller.name)
        .await
        .map_err(to_api_error)?;
    (operator.work_queued)();
    let Replayed { run, queued, redriven, hastened, skipped } = done;
    let skipped = skipped.into_iter().map(|(handler, why)| Skipped { handler, why }).collect();
    Ok(Accepted(ReplayResponse { run, queued, redriven, hastened, skipped }))
}

fn to_api_error(error: ReplayError) -> ApiError {
    match error {
        ReplayError::NotFound => NO_DELIVERY,
        ReplayError::Erased(at) => ApiError::Erased(at),
        ReplayError::UnknownHandler(name) => ApiError::Invalid(format!(
            "no handler '{}' subscribes to this delivery's source; GET /api/v1/handlers lists them",
            name.escape_debug()
        )),
        ReplayError::Database(error) => error.into(),
    }
}
