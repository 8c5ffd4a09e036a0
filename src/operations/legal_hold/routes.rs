//! `/legal-holds`: protects deliveries from expiry and erasure. `operations/legal_hold/mod.rs` applies the holds and
//! writes the audit entries.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use uuid::Uuid;

use super::sql::{self, LegalHold};
use crate::api::Operator;
use crate::api::auth::{MayAdmin, MayOperate, Role};
use crate::api::body::{Body, RequestBody};
use crate::api::confirmation::reason;
use crate::api::cursor::{Page, limits, page};
use crate::api::error::ApiError;
use crate::api::openapi::Created;
use crate::api::parameters::{CURSOR, LIMIT, Parameters};
use crate::api::path::{Number, Path};
use crate::api::routes::Routes;
use crate::operations::bulk_replay::Filter;
use crate::operations::erasure::routes::{count, scope};

#[rustfmt::skip]
pub(super) fn table(routes: Routes) -> Routes {
    routes
        .get("/legal-holds", "Lists legal holds, newest first", &[LIMIT, CURSOR], list)
        .post(Role::Operate, "/legal-holds", "Protects deliveries from expiry and erasure", add)
        .post(Role::Admin, "/legal-holds/{id}/release", "Ends a legal hold", release)
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct LegalHoldRequest {
    /// Selects the deliveries. Set at least one field; `handler` and `state` are not allowed.
    filter: Filter,
    /// Why the deliveries must be kept, at most 500 characters.
    reason: Option<String>,
}

impl RequestBody for LegalHoldRequest {
    const EXAMPLE: &'static str = r#"{"filter": {"ordering_key": "cus_1"}, "reason": "case 12"}"#;
}

/// The time limit for counting what a new hold protects.
const COUNTING: Duration = Duration::from_secs(3);

/// A new legal hold, and what it protects so far. The counts are null if they could not be had within three seconds.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "NewLegalHold")]
pub(crate) struct Added {
    #[serde(flatten)]
    hold: LegalHold,
    /// The number of stored deliveries that the hold keeps from erasure.
    deliveries: Option<i64>,
    /// The number of refused requests that the hold protects.
    refusals: Option<i64>,
}

pub(crate) async fn add(
    State(operator): State<Arc<Operator>>,
    caller: MayOperate,
    Body(asked): Body<LegalHoldRequest>,
) -> Result<Created<Added>, ApiError> {
    let Some(reason) = reason(asked.reason.as_deref())? else {
        return Err(ApiError::Invalid("reason: say why these deliveries must be kept, such as \"case 12\"".to_owned()));
    };
    let mut reading = operator.read().await?;
    let scope = scope(&mut reading, &asked.filter, Uuid::max()).await?;
    if let Some(ids) = &asked.filter.ids
        && let Some(missing) = sql::missing(&mut reading, ids).await?
    {
        return Err(ApiError::Unknown(format!("filter.ids: there is no delivery {missing}")));
    }
    drop(reading);
    let hold = super::add(&operator.pool, &scope, &json!(asked.filter), reason, &caller.name).await?;
    // The hold is in force, so a failure to count must not fail the request.
    let counted = count(&operator, (&scope, false), COUNTING).await.ok().flatten();
    let (deliveries, refusals) = counted.map(|counted| (counted.held, counted.held_refusals)).unzip();
    Ok(Created(Added { hold, deliveries, refusals }))
}

pub(crate) async fn list(
    State(operator): State<Arc<Operator>>,
    parameters: Parameters,
) -> Result<Json<Page<LegalHold>>, ApiError> {
    let (limit, below) = limits(&parameters)?;
    let items = sql::list(&mut *operator.read().await?, below, limit + 1).await?;
    Ok(Json(page(items, limit, |hold| hold.id)))
}

pub(crate) async fn release(
    State(operator): State<Arc<Operator>>,
    caller: MayAdmin,
    Path(Number(id)): Path<Number>,
) -> Result<Json<LegalHold>, ApiError> {
    let hold = super::release(&operator.pool, id, &caller.name).await?;
    hold.map(Json)
        .ok_or(ApiError::NotFound("there is no legal hold with this number; GET /api/v1/legal-holds lists them"))
}
