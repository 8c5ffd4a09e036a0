//! `/refusals`: lists the requests that this process refused, with the reasons. The list is kept in memory;
//! `quarantine_routes.rs` serves the refused requests that are stored in the database.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use schemars::JsonSchema;
use serde::Serialize;

use crate::api::Operator;
use crate::api::error::ApiError;
use crate::api::parameters::Parameters;
use crate::receive::refusal_log::{Count, Refusal};

#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Refusals")]
pub(crate) struct Refused {
    /// The numbers of requests that this process has refused since it started.
    counts: Vec<Count>,
    /// Refusals, newest first. At most 500 are kept.
    items: Vec<Refusal>,
}

pub(crate) async fn list(
    State(operator): State<Arc<Operator>>,
    parameters: Parameters,
) -> Result<Json<Refused>, ApiError> {
    let limit = parameters.limit()? as usize;
    Ok(Json(Refused { counts: operator.refusals.counts(), items: operator.refusals.recent(limit) }))
}
