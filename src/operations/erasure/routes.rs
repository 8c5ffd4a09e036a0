//! `/erasures`: erases the content of deliveries. `operations/erasure/mod.rs` does the work and writes the audit entries.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use chrono::TimeDelta;
use http::StatusCode;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use sqlx::PgConnection;
use uuid::Uuid;

use crate::api::Operator;
use crate::api::auth::{MayAdmin, Role};
use crate::api::body::{Body, RequestBody};
use crate::api::confirmation::{UNCONFIRMED, is_confirmed, reason};
use crate::api::cursor::{Page, limits, page};
use crate::api::error::ApiError;
use crate::api::openapi::{Accepted, Answers, Description};
use crate::api::parameters::{CURSOR, LIMIT, Parameters};
use crate::api::path::{Number, Path};
use crate::api::routes::Routes;
use crate::operations::bulk_replay::Filter;
use crate::operations::bulk_replay::routes::{MOST_IDS, range};
use crate::receive::arrival::{NO_KEY, storable_key};
use crate::receive::stored_keys;
use crate::store::erasures::{self as store, Erasure, NewErasure};
use crate::store::partitions::{first_id_at, now};
use crate::store::registry_queries;
use crate::store::scope::Scope;
use crate::store::search::like;
use crate::store::search::replayable::Range;

#[rustfmt::skip]
pub(super) fn table(routes: Routes) -> Routes {
    routes
        .get("/erasures", "Lists erasures of content, newest first", &[LIMIT, CURSOR], list)
        .post(Role::Admin, "/erasures", "Erases the content of deliveries, or counts them", start)
        .get("/erasures/{id}", "Shows an erasure, with its progress", &[], show)
        .post(Role::Admin, "/erasures/{id}/cancel", "Stops an erasure; erased content is not restored", cancel)
}

/// The time limit for counting what an erasure would affect.
const COUNTING: Duration = Duration::from_secs(20);

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct ErasureRequest {
    /// Selects the deliveries. Set at least one field; `handler` and `state` are not allowed.
    filter: Filter,
    /// Also erase deliveries with waiting jobs, and cancel these jobs.
    unfinished: bool,
    reason: Option<String>,
    /// Only count the affected deliveries, without changing anything.
    plan: bool,
    /// The number of deliveries that you expect, accurate to within 10%. Required if more than 1,000 match.
    count: Option<i64>,
}

impl RequestBody for ErasureRequest {
    const EXAMPLE: &'static str = r#"{"filter": {"ordering_key": "cus_1"}, "plan": true}"#;
}

/// The answer to a request for an erasure.
#[derive(Debug)]
pub(crate) enum Started {
    /// The request was a dry run (`plan`), so the deliveries were counted but not erased.
    Previewed(super::Preview),
    /// An identical erasure is already running, so no new one was started.
    Same(Erasure),
    New(Erasure),
}

impl IntoResponse for Started {
    fn into_response(self) -> Response {
        match self {
            Self::Previewed(preview) => Json(preview).into_response(),
            Self::Same(erasure) => Json(erasure).into_response(),
            Self::New(erasure) => Accepted(erasure).into_response(),
        }
    }
}

impl Answers for Started {
    fn describe(route: &mut Description<'_>) {
        let either = json!({"anyOf": [route.schema::<super::Preview>(), route.schema::<Erasure>()]});
        let says = "The counts if `plan` is set; otherwise an identical erasure that is already running";
        route.answers(StatusCode::OK, says, Some(("application/json", either)));
        route.answers_json::<Erasure>(StatusCode::ACCEPTED);
    }
}

pub(crate) async fn start(
    State(operator): State<Arc<Operator>>,
    caller: MayAdmin,
    Body(asked): Body<ErasureRequest>,
) -> Result<Started, ApiError> {
    let (reason, unfinished) = (reason(asked.reason.as_deref())?, asked.unfinished);
    let request = json!({ "filter": asked.filter, "unfinished": unfinished });
    let mut reading = operator.read().await?;
    // The erasure covers only deliveries that have arrived by now.
    let moment = now(&mut reading).await?.checked_add_signed(TimeDelta::milliseconds(1)).unwrap_or_default();
    let scope = scope(&mut reading, &asked.filter, first_id_at(moment)).await?;
    if !asked.plan
        && let Some(there) = store::same(&mut reading, &request).await?
    {
        return Ok(Started::Same(there));
    }
    drop(reading);
    let Some(preview) = count(&operator, (&scope, unfinished), COUNTING).await? else {
        return Err(ApiError::Invalid(
            "filter: it matches too many deliveries to count in 20 s; narrow it with after and before, or ask again \
             if a handler's `ordering_key` is new"
                .to_owned(),
        ));
    };
    if asked.plan {
        return Ok(Started::Previewed(preview));
    }
    let expected = preview.deliveries;
    if expected > UNCONFIRMED && !is_confirmed(expected, asked.count) {
        return Err(ApiError::Conflict(format!(
            "this erases {expected} deliveries permanently: confirm it with \"count\": {expected} (--count {expected})"
        )));
    }
    let new = NewErasure { asked_by: &caller.name, reason, request: &request, unfinished, expected };
    Ok(Started::New(super::start(&operator.pool, &scope, &new).await?))
}

/// Counts what an erasure would do. Returns `None` if that takes longer than `limit`. The caller must hold no
/// connection.
pub(crate) async fn count(
    operator: &Operator,
    erasure: (&Scope, bool),
    limit: Duration,
) -> sqlx::Result<Option<super::Preview>> {
    let settings = operator.settings.load_full();
    let provider_of = |source: &str| settings.configured.provider_of(source);
    stored_keys::read_refusals(&operator.pool, &operator.data_keys, None, provider_of).await?;
    super::preview(&operator.pool, &operator.data_keys, erasure, Instant::now() + limit).await
}

/// Reads the missing keys of the deliveries in a range. The caller must hold no connection.
pub(crate) async fn read_range(operator: &Operator, range: Range) -> Result<(), ApiError> {
    if stored_keys::read_range(&operator.pool, &operator.data_keys, (range, None), Instant::now() + COUNTING).await? {
        return Ok(());
    }
    Err(ApiError::Invalid(
        "the handlers' ordering keys of older deliveries could not all be read in 20 s: ask again to continue"
            .to_owned(),
    ))
}

/// Converts the ordering key of a filter to its stored form.
pub(crate) fn ordering_key(key: Option<&str>) -> Result<Option<String>, ApiError> {
    if key == Some(NO_KEY) {
        return Err(ApiError::Invalid(format!(
            "\"{NO_KEY}\" is not an ordering key, but the lane of events without one: select them by source, event or id"
        )));
    }
    Ok(key.map(storable_key))
}

/// Converts the filter of an erasure or a legal hold to a `Scope`, which includes only deliveries with an id below
/// `end`.
pub(crate) async fn scope(conn: &mut PgConnection, filter: &Filter, end: Uuid) -> Result<Scope, ApiError> {
    let invalid = |text: &str| Err(ApiError::Invalid(text.to_owned()));
    if *filter == Filter::default() {
        return invalid("filter: select deliveries by source, event, after, before, ordering_key or ids");
    }
    if filter.handler.is_some() || filter.state.is_some() {
        return invalid("filter: handler and state select jobs, not deliveries: leave them out");
    }
    if filter.ids.as_ref().is_some_and(|ids| ids.is_empty() || ids.len() > MOST_IDS) {
        return Err(ApiError::Invalid(format!("filter.ids must have 1 to {MOST_IDS} delivery ids")));
    }
    let source = match &filter.source {
        None => None,
        Some(name) => {
            let sources = registry_queries::snapshot(conn).await?.sources;
            let found = sources.into_iter().find(|(known, ..)| known == name);
            Some(found.map(|(_, source, ..)| source).ok_or_else(|| {
                ApiError::Invalid(format!("filter.source: no source has this name: '{}'", name.escape_debug()))
            })?)
        }
    };
    let mut range = range(filter, end)?;
    if let Some(ids) = &filter.ids {
        // Narrow the search to the range between the smallest and the largest given id.
        let before = |id: &Uuid| Uuid::from_u128(id.as_u128().saturating_sub(1));
        range.after = range.after.max(ids.iter().min().map(before).unwrap_or_default());
        range.last = range.last.min(ids.iter().max().copied().unwrap_or_default());
    }
    Ok(Scope {
        source,
        event: filter.event.as_deref().map(like),
        ordering_key: ordering_key(filter.ordering_key.as_deref())?,
        ids: filter.ids.clone(),
        after: range.after,
        last: range.last,
    })
}

const NO_ERASURE: ApiError =
    ApiError::NotFound("there is no erasure with this number; GET /api/v1/erasures lists them");

pub(crate) async fn list(
    State(operator): State<Arc<Operator>>,
    parameters: Parameters,
) -> Result<Json<Page<Erasure>>, ApiError> {
    let (limit, below) = limits(&parameters)?;
    let items = store::list(&mut *operator.read().await?, below, limit + 1).await?;
    Ok(Json(page(items, limit, |erasure| erasure.id)))
}

pub(crate) async fn show(
    State(operator): State<Arc<Operator>>,
    Path(Number(id)): Path<Number>,
) -> Result<Json<Erasure>, ApiError> {
    store::one(&mut *operator.read().await?, id).await?.map(Json).ok_or(NO_ERASURE)
}

pub(crate) async fn cancel(
    State(operator): State<Arc<Operator>>,
    caller: MayAdmin,
    Path(Number(id)): Path<Number>,
) -> Result<Json<Erasure>, ApiError> {
    match super::stop(&operator.pool, id, &caller.name).await?.ok_or(NO_ERASURE)? {
        (erasure, true) => Ok(Json(erasure)),
        (erasure, false) => Err(ApiError::Conflict(format!("erasure {} is {}", erasure.id, erasure.state))),
    }
}
