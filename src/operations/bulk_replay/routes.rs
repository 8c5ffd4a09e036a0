//! `/replays`: starts, lists and controls replays of many deliveries. `operations/bulk_replay/mod.rs` does the work and writes
//! the audit entries.

use std::sync::Arc;

use axum::Json;
use axum::extract::{FromRequestParts, State};
use axum::response::{IntoResponse, Response};
use chrono::TimeDelta;
use hookgate_idempotency::{Problem, contract};
use http::StatusCode;
use http::request::Parts;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};
use uuid::Uuid;

use super::preview::{Preview, preview};
use super::sql::{self, BulkReplay};
use super::{Act, Filter, STATES, Start, Unknown, Wanted};
use crate::api::Operator;
use crate::api::auth::{MayOperate, Role};
use crate::api::body::{Body, RequestBody};
use crate::api::confirmation::{UNCONFIRMED, is_confirmed, reason};
use crate::api::cursor::{Page, limits, page};
use crate::api::error::ApiError;
use crate::api::openapi::{Accepted, Answers, Description, Reads};
use crate::api::parameters::{CURSOR, LIMIT, Parameters, bound};
use crate::api::path::{Acted, Number, Path, Segment};
use crate::api::routes::Routes;
use crate::operations::erasure::routes::{ordering_key, read_range};
use crate::operations::replay::Only;
use crate::store::partitions::{first_id_at, now};
use crate::store::search::replayable::Range;

#[rustfmt::skip]
pub(super) fn table(routes: Routes) -> Routes {
    routes
        .get("/replays", "Lists bulk replays, newest first", &[LIMIT, CURSOR], list)
        .post(Role::Operate, "/replays", "Replays many deliveries, or counts them", start)
        .get("/replays/{id}", "Shows a bulk replay with its progress", &[], show)
        .post(Role::Operate, "/replays/{id}/{act}", "Pauses, resumes or cancels a replay", act)
}

/// The default rate of a replay, in deliveries per second.
const RATE: i32 = 50;
/// The highest rate that a request may set.
const HIGHEST_RATE: i32 = 1_000;
pub(crate) const MOST_IDS: usize = 1_000;

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct BulkReplayRequest {
    /// Selects the deliveries. Set at least one field.
    filter: Filter,
    /// Selects the jobs to run by their state.
    only: Only,
    /// Only these handlers run.
    handlers: Option<Vec<String>>,
    /// Also run the handlers that have already finished a delivery. This option requires `count`.
    force: bool,
    /// Text for the audit trail, at most 500 characters.
    reason: Option<String>,
    /// The number of deliveries to replay per second, from 1 to 1,000. The default is 50.
    rate: Option<i32>,
    /// Only count the affected deliveries, without changing anything.
    plan: bool,
    /// The number of deliveries that you expect, accurate to within 10%. Required with `force`, or if more than 1,000
    /// match.
    count: Option<i64>,
}

pub(crate) async fn start(
    State(operator): State<Arc<Operator>>,
    caller: MayOperate,
    key: IdempotencyKey,
    Body(asked): Body<BulkReplayRequest>,
) -> Result<Started, ApiError> {
    let asked = asked.checked()?;
    let (reason, rate) = (reason(asked.reason.as_deref())?, asked.rate.unwrap_or(RATE));
    let key = key.0.as_deref();
    let BulkReplayRequest { mut filter, only, handlers, force, .. } = asked;
    filter.ordering_key = ordering_key(filter.ordering_key.as_deref())?;
    let wanted = Wanted { filter, only, handlers, force };
    let request = wanted.to_json();

    let mut reading = operator.read().await?;
    if !asked.plan
        && let Some(there) = sql::same(&mut reading, key, &request).await?
    {
        return existing_replay(there, &request);
    }
    if let Some(Unknown { field, name }) = wanted.unknown(&mut reading).await? {
        let what = if field == "filter.source" { "source has this name" } else { "handler of this name takes events" };
        return Err(ApiError::Invalid(format!("{field}: no {what}: '{}'", name.escape_debug())));
    }
    let moment = now(&mut reading).await?.checked_add_signed(TimeDelta::milliseconds(1)).unwrap_or_default();
    let range = range(&wanted.filter, first_id_at(moment))?;
    if wanted.filter.ordering_key.is_some() {
        drop(reading);
        read_range(&operator, range).await?;
        reading = operator.read().await?;
    }
    let Some(preview) = preview(&mut reading, &wanted, range, rate).await? else {
        return Err(ApiError::Invalid(
            "filter: it matches too many deliveries to count in 20 s; narrow it with after and before".to_owned(),
        ));
    };
    drop(reading);
    if asked.plan {
        return Ok(Started::Previewed(preview));
    }
    let expected = preview.deliveries;
    confirm(expected, force, asked.count)?;
    let how = Start { actor: &caller.name, reason, key, rate, expected };
    match super::start(&operator.pool, &wanted, range, how).await? {
        Some(started) => Ok(Started::New(started)),
        // A concurrent request has just started the same replay.
        None => {
            let there = sql::same(&mut *operator.read().await?, key, &request).await?;
            existing_replay(
                there.ok_or(ApiError::Conflict("the same replay has just ended: ask again".to_owned()))?,
                &request,
            )
        }
    }
}

/// Responds to a repeated request by returning `there`, the replay that already exists. Fails if that replay has the
/// same `Idempotency-Key` but different parameters.
fn existing_replay(there: BulkReplay, request: &Value) -> Result<Started, ApiError> {
    if there.request == *request {
        return Ok(Started::Same(there));
    }
    Err(ApiError::Conflict(format!(
        "this Idempotency-Key started replay {}, which has different parameters: use a new key",
        there.id
    )))
}

impl RequestBody for BulkReplayRequest {
    const EXAMPLE: &'static str = r#"{"filter": {"source": "stripe", "state": "dead"}, "plan": true}"#;
}

impl BulkReplayRequest {
    fn checked(self) -> Result<Self, ApiError> {
        let invalid = |text: &str| Err(ApiError::Invalid(text.to_owned()));
        if self.filter == Filter::default() {
            return invalid(
                "filter: select deliveries by source, event, handler, state, after, before, ordering_key or ids",
            );
        }
        if self.filter.state.as_deref().is_some_and(|state| !STATES.contains(&state)) {
            return Err(ApiError::Invalid(format!("filter.state must be one of: {}", STATES.join(", "))));
        }
        if self.filter.ids.as_ref().is_some_and(|ids| ids.is_empty() || ids.len() > MOST_IDS) {
            return Err(ApiError::Invalid(format!("filter.ids must have 1 to {MOST_IDS} delivery ids")));
        }
        if self.handlers.as_ref().is_some_and(Vec::is_empty) {
            return invalid("handlers must name at least one; without it, all handlers run");
        }
        if self.force && self.only != Only::All {
            return invalid("force also runs finished work, so it requires \"only\": \"all\"");
        }
        if self.rate.is_some_and(|rate| !(1..=HIGHEST_RATE).contains(&rate)) {
            return Err(ApiError::Invalid(format!("rate must be a whole number from 1 to {HIGHEST_RATE}")));
        }
        Ok(self)
    }
}

/// The request's `Idempotency-Key`.
#[derive(Debug)]
pub(crate) struct IdempotencyKey(Option<String>);

impl<S: Sync> FromRequestParts<S> for IdempotencyKey {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        match contract::key(&parts.headers) {
            Ok(key) => Ok(Self(Some(key))),
            Err(Problem::KeyMissing) => Ok(Self(None)),
            Err(problem) => Err(ApiError::Invalid(format!("Idempotency-Key: {problem}"))),
        }
    }
}

impl Reads for IdempotencyKey {
    fn describe(route: &mut Description<'_>) {
        route.idempotency_key("A second request with this key starts no second replay");
    }
}

/// The answer to a request for a replay.
#[derive(Debug)]
pub(crate) enum Started {
    /// The deliveries were only counted.
    Previewed(Preview),
    /// An identical replay already exists, so no new one was started.
    Same(BulkReplay),
    New(BulkReplay),
}

impl IntoResponse for Started {
    fn into_response(self) -> Response {
        match self {
            Self::Previewed(preview) => Json(preview).into_response(),
            Self::Same(replay) => Json(replay).into_response(),
            Self::New(replay) => Accepted(replay).into_response(),
        }
    }
}

impl Answers for Started {
    fn describe(route: &mut Description<'_>) {
        let either = json!({"anyOf": [route.schema::<Preview>(), route.schema::<BulkReplay>()]});
        let says = "The counts if `plan` is set; otherwise an identical replay that was started earlier";
        route.answers(StatusCode::OK, says, Some(("application/json", either)));
        route.answers_json::<BulkReplay>(StatusCode::ACCEPTED);
    }
}

/// Converts the filter's time range to a range of delivery ids. Only ids below `end` are included.
///
/// Every filter of a replay, an erasure or a legal hold passes through here, so this also refuses empty values.
pub(crate) fn range(filter: &Filter, end: Uuid) -> Result<Range, ApiError> {
    let values = [
        ("source", &filter.source),
        ("event", &filter.event),
        ("handler", &filter.handler),
        ("state", &filter.state),
        ("after", &filter.after),
        ("before", &filter.before),
        ("ordering_key", &filter.ordering_key),
    ];
    if let Some((name, _)) = values.iter().find(|(_, value)| value.as_deref() == Some("")) {
        return Err(ApiError::Invalid(format!("filter.{name} is empty: give it a value, or leave it out")));
    }
    let of = |name: &str, text: &Option<String>| text.as_deref().map(|text| bound(name, text)).transpose();
    let (from, below) = (of("filter.after", &filter.after)?, of("filter.before", &filter.before)?);
    let just_before = |id: Uuid| Uuid::from_u128(id.as_u128().saturating_sub(1));
    Ok(Range { after: from.map_or(Uuid::nil(), just_before), last: just_before(below.map_or(end, |id| id.min(end))) })
}

/// Refuses a large or forced replay unless the operator's `count` is within 10% of `expected`, the number of matching
/// deliveries. The margin is needed because a filter can select by job state, and jobs may have changed state since the
/// operator counted.
fn confirm(expected: i64, force: bool, count: Option<i64>) -> Result<(), ApiError> {
    if is_confirmed(expected, count) || (expected <= UNCONFIRMED && !force) {
        return Ok(());
    }
    let what = if force { "also runs finished handlers again" } else { "is large" };
    Err(ApiError::Conflict(format!(
        "this replay {what}, on {expected} deliveries: confirm it with \"count\": {expected} (--count {expected})"
    )))
}

const NO_REPLAY: ApiError = ApiError::NotFound("there is no replay with this number; GET /api/v1/replays lists them");

impl Segment for Act {
    fn schema() -> Value {
        json!({"type": "string", "enum": ["pause", "resume", "cancel"]})
    }

    fn read(text: &str) -> Result<Self, ApiError> {
        match text {
            "pause" => Ok(Self::Pause),
            "resume" => Ok(Self::Resume),
            "cancel" => Ok(Self::Cancel),
            _ => Err(ApiError::NotFound("the action on a replay must be pause, resume or cancel")),
        }
    }
}

pub(crate) async fn list(
    State(operator): State<Arc<Operator>>,
    parameters: Parameters,
) -> Result<Json<Page<BulkReplay>>, ApiError> {
    let (limit, below) = limits(&parameters)?;
    let items = sql::list(&mut *operator.read().await?, below, limit + 1).await?;
    Ok(Json(page(items, limit, |replay| replay.id)))
}

pub(crate) async fn show(
    State(operator): State<Arc<Operator>>,
    Path(Number(id)): Path<Number>,
) -> Result<Json<BulkReplay>, ApiError> {
    sql::one(&mut *operator.read().await?, id).await?.map(Json).ok_or(NO_REPLAY)
}

pub(crate) async fn act(
    State(operator): State<Arc<Operator>>,
    caller: MayOperate,
    Acted(Number(id), act): Acted<Number, Act>,
) -> Result<Json<BulkReplay>, ApiError> {
    match super::act(&operator.pool, id, act, &caller.name).await?.ok_or(NO_REPLAY)? {
        (replay, true) => Ok(Json(replay)),
        (replay, false) => Err(ApiError::Conflict(format!("replay {} is {}", replay.id, replay.state))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_and_forced_replays_want_their_count() {
        let is_confirmed = |expected, force, count| confirm(expected, force, count).is_ok();
        assert!(is_confirmed(1_000, false, None) && is_confirmed(0, false, None));
        assert!(!is_confirmed(1_001, false, None) && !is_confirmed(1, true, None));
        assert!(is_confirmed(1_001, false, Some(1_001)) && is_confirmed(1, true, Some(1)));
        assert!(is_confirmed(1_000, true, Some(1_100)) && !is_confirmed(1_000, true, Some(1_101)));
        assert!(!is_confirmed(5_000, false, Some(i64::MAX)) && !is_confirmed(5_000, false, Some(i64::MIN)));
    }

    #[test]
    fn an_error_names_the_field() {
        for (body, field) in [
            ("{}", "filter"),
            (r#"{"filter": {"sauce": "a"}}"#, "sauce"),
            (r#"{"filter": {"state": "late"}}"#, "filter.state"),
            (r#"{"filter": {"ids": ["x"]}}"#, "filter.ids"),
            (r#"{"filter": {"ids": []}}"#, "filter.ids"),
            (r#"{"filter": {"source": "a"}, "rate": 0}"#, "rate"),
            (r#"{"filter": {"source": "a"}, "handlers": []}"#, "handlers"),
            (r#"{"filter": {"source": "a"}, "force": true, "only": "failed"}"#, "force"),
            (r#"{"filter": {"source": "a"}, "only": "some"}"#, "some"),
        ] {
            let error = BulkReplayRequest::read(body.as_bytes())
                .and_then(BulkReplayRequest::checked)
                .err()
                .map(|error| error.to_string())
                .unwrap_or_default();
            assert!(error.contains(field), "{body}: {error}");
        }
    }
}
