//! `/deliveries/{id}/jobs` and `/deliveries/{id}/attempts`: list a delivery's jobs and their attempts.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use sqlx::PgConnection;
use uuid::Uuid;

use super::jobs_sql::{self, AttemptRow, JobRow};
use super::routes::{DeliveryId, NO_DELIVERY, ROWS};
use super::sql;
use crate::api::Operator;
use crate::api::cursor::Page;
use crate::api::error::ApiError;
use crate::api::path::Path;

pub(crate) async fn jobs(
    State(operator): State<Arc<Operator>>,
    Path(DeliveryId(id)): Path<DeliveryId>,
) -> Result<Json<Page<JobRow>>, ApiError> {
    let mut reading = operator.read().await?;
    must_exist(&mut reading, id).await?;
    let items = jobs_sql::jobs(&mut reading, &operator.data_keys, id, ROWS).await?;
    Ok(Json(Page { items, next: None }))
}

pub(crate) async fn attempts(
    State(operator): State<Arc<Operator>>,
    Path(DeliveryId(id)): Path<DeliveryId>,
) -> Result<Json<Page<AttemptRow>>, ApiError> {
    let mut reading = operator.read().await?;
    must_exist(&mut reading, id).await?;
    let items = jobs_sql::attempts(&mut reading, &operator.data_keys, id, ROWS).await?;
    Ok(Json(Page { items, next: None }))
}

/// Returns a 404 error if the delivery does not exist, so that clients can tell this case from an empty list of jobs.
pub(crate) async fn must_exist(conn: &mut PgConnection, id: Uuid) -> Result<(), ApiError> {
    if sql::exists(conn, id).await? { Ok(()) } else { Err(NO_DELIVERY) }
}
