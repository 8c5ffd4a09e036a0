//! `/handlers` and `/workers`: list the registered handlers and workers. These lists are not paginated, because the
//! configuration limits their size.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use schemars::JsonSchema;
use serde::Serialize;

use super::sql::{self, HandlerRow, WorkerRow};
use crate::api::Operator;
use crate::api::cursor::Page;
use crate::api::error::ApiError;

/// A handler in an API response.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Handler")]
pub(crate) struct ShownHandler {
    #[serde(flatten)]
    row: HandlerRow,
    /// The forward's destination URL, without credentials and query. Null for other kinds of handlers, and for a
    /// forward that is not in this process's configuration.
    to: Option<String>,
}

pub(crate) async fn handlers(State(operator): State<Arc<Operator>>) -> Result<Json<Page<ShownHandler>>, ApiError> {
    let rows = sql::handlers(&mut *operator.read().await?, operator.lease).await?;
    let settings = operator.settings();
    let to = |row: &HandlerRow| settings.configured.destinations.get(&row.name).cloned();
    let items = rows.into_iter().map(|row| ShownHandler { to: to(&row), row }).collect();
    Ok(Json(Page { items, next: None }))
}

pub(crate) async fn workers(State(operator): State<Arc<Operator>>) -> Result<Json<Page<WorkerRow>>, ApiError> {
    let items = sql::workers(&mut *operator.read().await?, operator.lease).await?;
    Ok(Json(Page { items, next: None }))
}
