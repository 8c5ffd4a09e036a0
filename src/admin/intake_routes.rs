//! `/intake`: the deliveries that wait in this process's intake log.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;

use super::Operator;
use super::api_error::ApiError;
use crate::receive::intake::Look;

pub(super) async fn show(State(operator): State<Arc<Operator>>) -> Result<Json<Look>, ApiError> {
    let held = operator.intake.as_ref();
    held.map(|held| Json(held.look())).ok_or(ApiError::NotFound("this process has no intake log: see `intake.log`"))
}
