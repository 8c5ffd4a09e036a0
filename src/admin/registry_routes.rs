//! `/handlers` and `/workers`: list the registered handlers and workers. These lists are not paginated, because the
//! configuration limits their size.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use schemars::JsonSchema;
use serde::Serialize;

use super::Operator;
use super::api_error::ApiError;
use super::cursor::Page;
use crate::store::search::registry_listing::{self, HandlerRow, WorkerRow};

/// A handler in an API response.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Handler")]
pub(super) struct ShownHandler {
    #[serde(flatten)]
    row: HandlerRow,
    /// The forward's destination URL, without credentials and query. Null for other kinds of handlers, and for a
    /// forward that is not in this process's configuration.
    to: Option<String>,
}

pub(super) async fn handlers(State(operator): State<Arc<Operator>>) -> Result<Json<Page<ShownHandler>>, ApiError> {
    let rows = registry_listing::handlers(&mut *operator.read().await?, operator.lease).await?;
    let settings = operator.settings();
    let to = |row: &HandlerRow| settings.configured.destinations.get(&row.name).cloned();
    let items = rows.into_iter().map(|row| ShownHandler { to: to(&row), row }).collect();
    Ok(Json(Page { items, next: None }))
}

pub(super) async fn workers(State(operator): State<Arc<Operator>>) -> Result<Json<Page<WorkerRow>>, ApiError> {
    let items = registry_listing::workers(&mut *operator.read().await?, operator.lease).await?;
    Ok(Json(Page { items, next: None }))
}
