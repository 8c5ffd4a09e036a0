//! `/dead`: lists jobs that failed permanently and need an operator.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;

use crate::api::Operator;
use crate::api::cursor::{self, Page};
use crate::api::error::ApiError;
use crate::api::parameters::Parameters;
use crate::operations::deliveries::jobs_sql::{self, DeadRow};

pub(crate) async fn list(
    State(operator): State<Arc<Operator>>,
    parameters: Parameters,
) -> Result<Json<Page<DeadRow>>, ApiError> {
    let limit = parameters.limit()?;
    let below = parameters.get("cursor").map(cursor::job).transpose()?;
    let mut reading = operator.read().await?;
    let mut items =
        jobs_sql::dead(&mut reading, &operator.data_keys, below, parameters.get("handler"), limit + 1).await?;
    let more = items.len() as i64 > limit;
    items.truncate(limit as usize);
    let next = items.last().filter(|_| more).map(|last| cursor::of_job(last.key()));
    Ok(Json(Page { items, next }))
}
