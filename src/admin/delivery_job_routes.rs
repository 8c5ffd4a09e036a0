//! `/deliveries/{id}/jobs` and `/deliveries/{id}/attempts`: list a delivery's jobs and their attempts.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use sqlx::PgConnection;
use uuid::Uuid;

use super::Operator;
use super::api_error::ApiError;
use super::cursor::Page;
use super::delivery_routes::{DeliveryId, NO_DELIVERY, ROWS};
use super::path::Path;
use crate::store::search::delivery_job_queries::{self, AttemptRow, JobRow};
use crate::store::search::delivery_queries as search;

pub(super) async fn jobs(
    State(operator): State<Arc<Operator>>,
    Path(DeliveryId(id)): Path<DeliveryId>,
) -> Result<Json<Page<JobRow>>, ApiError> {
    let mut reading = operator.read().await?;
    must_exist(&mut reading, id).await?;
    let items = delivery_job_queries::jobs(&mut reading, &operator.data_keys, id, ROWS).await?;
    Ok(Json(Page { items, next: None }))
}

pub(super) async fn attempts(
    State(operator): State<Arc<Operator>>,
    Path(DeliveryId(id)): Path<DeliveryId>,
) -> Result<Json<Page<AttemptRow>>, ApiError> {
    let mut reading = operator.read().await?;
    must_exist(&mut reading, id).await?;
    let items = delivery_job_queries::attempts(&mut reading, &operator.data_keys, id, ROWS).await?;
    Ok(Json(Page { items, next: None }))
}

/// Returns a 404 error if the delivery does not exist, so that clients can tell this case from an empty list of jobs.
pub(super) async fn must_exist(conn: &mut PgConnection, id: Uuid) -> Result<(), ApiError> {
    if search::exists(conn, id).await? { Ok(()) } else { Err(NO_DELIVERY) }
}
