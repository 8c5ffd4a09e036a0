//! `/late-deliveries`: lists the deliveries that were recorded long after they were received.
//!
//! A delivery's id has the time at which it was received. So a delivery that is released, or that waited in an intake
//! log, appears behind the position of a reader that follows `/deliveries`.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use uuid::Uuid;

use super::late_sql;
use super::sql::{self, Filter, Range, Summary};
use crate::api::Operator;
use crate::api::cursor::{self, Page};
use crate::api::error::ApiError;
use crate::api::parameters::{CURSOR, LIMIT, Parameter, Parameters, SOURCE};
use crate::store::search::like;

pub(crate) const SEARCH: &[Parameter] = &[
    SOURCE,
    Parameter::text("event", "An event type; `*` matches any characters"),
    Parameter::time("recorded_after", "Only deliveries that were recorded at this time or later"),
    LIMIT,
    CURSOR,
];

pub(crate) async fn list(
    State(operator): State<Arc<Operator>>,
    parameters: Parameters,
) -> Result<Json<Page<Summary>>, ApiError> {
    let filter = Filter {
        source: parameters.get("source").map(str::to_owned),
        event: parameters.get("event").filter(|pattern| *pattern != "*").map(like),
        ..Filter::default()
    };
    let (from, limit) = (parameters.time("recorded_after")?.unwrap_or_default(), parameters.limit()?);
    let below = parameters.get("cursor").map_or(Ok(Uuid::max()), cursor::delivery)?;
    let mut reading = operator.read().await?;
    let mut ids = late_sql::ids(&mut reading, from, below, limit + 1).await?;
    let has_more = ids.len() as i64 > limit;
    ids.truncate(limit as usize);
    let items = sql::among(&mut reading, &ids, Range { from: Uuid::nil(), below }, &filter, limit).await?;
    Ok(Json(Page { items, next: ids.last().copied().filter(|_| has_more).map(cursor::of_delivery) }))
}
