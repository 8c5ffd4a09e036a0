//! `/runs/{task}`: lists the calls that services and agents made for one task. A caller names its task in the header
//! `Hookgate-Task`.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use uuid::Uuid;

use super::api_error::ApiError;
use super::cursor::Page;
use super::parameters::Parameters;
use super::path::Path;
use super::{Operator, cursor};
use crate::store::search::run_queries::{self, CallRow};

pub(super) async fn show(
    State(operator): State<Arc<Operator>>,
    Path(task): Path<String>,
    parameters: Parameters,
) -> Result<Json<Page<CallRow>>, ApiError> {
    let limit = parameters.limit()?;
    let after = parameters.get("cursor").map(cursor::delivery).transpose()?.unwrap_or(Uuid::nil());
    let mut reading = operator.read().await?;
    let mut items = run_queries::calls(&mut reading, &task, after, limit + 1).await?;
    let more = items.len() as i64 > limit;
    items.truncate(limit as usize);
    let next = items.last().filter(|_| more).map(|last| cursor::of_delivery(last.id));
    Ok(Json(Page { items, next }))
}
