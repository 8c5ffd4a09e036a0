//! `/intake`: shows how many deliveries wait in this process's intake log.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;

use crate::api::Operator;
use crate::api::error::ApiError;
use crate::receive::intake::LogStatus;

pub(crate) async fn show(State(operator): State<Arc<Operator>>) -> Result<Json<LogStatus>, ApiError> {
    let occupancy = operator.intake.as_ref();
    occupancy
        .map(|occupancy| Json(occupancy.status()))
        .ok_or(ApiError::NotFound("this process has no intake log: see `intake.log`"))
}
