//! `/refusals/…`: lists quarantined requests, explains why they were refused, and releases them.
//! `crate::receive::release` does the work.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use super::sql::{self, Filter, Summary};
use crate::api::Operator;
use crate::api::auth::{MayOperate, Role};
use crate::api::body::{Body, RequestBody};
use crate::api::confirmation::{UNCONFIRMED, is_confirmed};
use crate::api::cursor::{self, Page};
use crate::api::error::ApiError;
use crate::api::masking::{self, HeaderLine};
use crate::api::parameters::{AFTER, BEFORE, CURSOR, LIMIT, Parameter, Parameters, SOURCE, bound};
use crate::api::path::{Path, Segment};
use crate::api::routes::Routes;
use crate::explain::{Answer, Reason};
use crate::headers;
use crate::operations::deliveries::routes::{BodyShown, body_shown};
use crate::operations::deliveries::sql::Range;
use crate::receive::release::{self, Released};
use crate::store::search::Stamp;
use crate::store::{refusals as store, registry_queries};

#[rustfmt::skip]
pub(super) fn table(routes: Routes) -> Routes {
    routes
        .get("/refusals", "Lists this process's refusals with reasons, newest first", &[LIMIT], super::recent::list)
        .get("/refusals/kept", "Lists the refused requests that all gateways keep, newest first", SEARCH, list)
        .post(Role::Operate, "/refusals/release", "Verifies refused requests again, and records those that are accepted now", release)
        .get("/refusals/{id}", "Shows a quarantined request, and why it is refused", &[], show)
}

/// The maximum number of quarantined requests that one API call releases.
const MOST: usize = 500;

pub(crate) const SEARCH: &[Parameter] =
    &[SOURCE, Parameter::text("reason", "The kind of refusal"), AFTER, BEFORE, LIMIT, CURSOR];

pub(crate) async fn list(
    State(operator): State<Arc<Operator>>,
    parameters: Parameters,
) -> Result<Json<Page<Summary>>, ApiError> {
    let limit = parameters.limit()?;
    let mut range = Range {
        from: parameters.bound("after")?.unwrap_or(Uuid::nil()),
        below: parameters.bound("before")?.unwrap_or(Uuid::max()),
    };
    if let Some(text) = parameters.get("cursor") {
        range.below = range.below.min(cursor::delivery(text)?);
    }
    let text = |name| parameters.get(name).map(str::to_owned);
    let filter = Filter { source: text("source"), reason: text("reason"), ids: None };
    let mut items = sql::list(&mut *operator.read().await?, range, &filter, limit + 1).await?;
    let more = items.len() as i64 > limit;
    items.truncate(limit as usize);
    let next = items.last().filter(|_| more).map(|last| cursor::of_delivery(last.id));
    Ok(Json(Page { items, next }))
}

/// A quarantined request with its details.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "KeptRefusal")]
pub(crate) struct Shown {
    #[serde(flatten)]
    summary: Summary,
    method: String,
    target: String,
    headers: Vec<HeaderLine>,
    body: BodyShown,
    /// How the gateway would treat the request now. Null if this process does not receive webhooks for the request's
    /// source.
    explanation: Option<Explanation>,
}

/// How the gateway would treat the request now.
#[derive(Debug, Serialize, JsonSchema)]
struct Explanation {
    accepted: bool,
    verdict: &'static str,
    reasons: Vec<Reason>,
}

impl From<Answer> for Explanation {
    fn from(answer: Answer) -> Self {
        let verdict = answer.verdict();
        match answer {
            Answer::Delivery | Answer::Handshake => Self { accepted: true, verdict, reasons: Vec::new() },
            Answer::Refused(_, reasons) => Self { accepted: false, verdict, reasons },
        }
    }
}

/// A refused request's id in the path.
#[derive(Debug)]
pub(crate) struct Id(Uuid);

impl Segment for Id {
    fn schema() -> Value {
        json!({"type": "string", "format": "uuid"})
    }

    fn read(text: &str) -> Result<Self, ApiError> {
        Uuid::parse_str(text).map(Self).map_err(|_| {
            ApiError::Invalid(
                "the path needs the id of a refused request, a UUID; GET /api/v1/refusals/kept lists them".to_owned(),
            )
        })
    }
}

pub(crate) async fn show(
    State(operator): State<Arc<Operator>>,
    Path(Id(id)): Path<Id>,
) -> Result<Json<Shown>, ApiError> {
    let refusal = store::load(&mut *operator.read().await?, &operator.data_keys, id).await?;
    let refusal = refusal.ok_or(ApiError::NotFound(
        "no refused request is kept under this id: it was released, has expired, or was replaced by newer ones",
    ))?;
    let explanation = operator.receiving.explain(&refusal).await.map(Explanation::from);
    let provider = operator.settings().configured.provider(&refusal.source, &refusal.provider);
    let headers = headers::decode(&refusal.headers);
    let content_type = headers.single("content-type").ok().flatten().map(|value| value.escape_ascii().to_string());
    Ok(Json(Shown {
        method: refusal.method,
        target: masking::target(&refusal.target, provider.as_ref()),
        body: body_shown(&refusal.body, content_type, &refusal.provider, &headers),
        headers: masking::headers(&headers, provider.as_ref()),
        explanation,
        summary: Summary {
            id,
            at: Stamp(refusal.received_at),
            source: refusal.source,
            reason: refusal.reason,
            peer: refusal.peer,
            size: i32::try_from(refusal.body.len()).unwrap_or(i32::MAX),
        },
    }))
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct ReleaseRequest {
    /// Selects the requests to release. Set at least one field.
    filter: Wanted,
    /// The number of requests that you expect to release, accurate to within 10%. Required if more than 1,000 match.
    count: Option<i64>,
    /// To continue an earlier call, pass the `next` value from its response.
    cursor: Option<String>,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[schemars(rename = "RefusalFilter")]
struct Wanted {
    #[serde(skip_serializing_if = "Option::is_none")]
    source: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    /// The start of the range (inclusive), as a time or an id.
    #[serde(skip_serializing_if = "Option::is_none")]
    after: Option<String>,
    /// The end of the range (exclusive), as a time or an id.
    #[serde(skip_serializing_if = "Option::is_none")]
    before: Option<String>,
    /// The ids of 1 to 500 refused requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    ids: Option<Vec<Uuid>>,
}

impl RequestBody for ReleaseRequest {
    const EXAMPLE: &'static str = r#"{"filter": {"source": "stripe"}}"#;
}

impl ReleaseRequest {
    fn checked(self) -> Result<Self, ApiError> {
        if self.filter == Wanted::default() {
            return Err(ApiError::Invalid(
                "filter: select requests by source, reason, after, before or ids".to_owned(),
            ));
        }
        if self.filter.ids.as_ref().is_some_and(|ids| !(1..=MOST).contains(&ids.len())) {
            return Err(ApiError::Invalid(format!("filter.ids must have 1 to {MOST} ids")));
        }
        Ok(self)
    }
}

/// The results of one call to release quarantined requests.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Released")]
pub(crate) struct Done {
    released: usize,
    refused: usize,
    items: Vec<Item>,
    /// Set if more requests remain. Pass it as `cursor` in the next call.
    next: Option<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "ReleasedItem")]
struct Item {
    id: Uuid,
    /// The result of releasing the request, such as `accepted` or `duplicate`, as in the response to a sender. The
    /// value is `refused` if the gateway still refuses the request.
    status: &'static str,
    delivery: Option<Uuid>,
    /// Why the request is still refused.
    reason: Option<&'static str>,
}

impl Item {
    fn of((id, released): (Uuid, Released)) -> Self {
        match released {
            Released::Recorded(recorded) => {
                Self { id, status: recorded.status.as_str(), delivery: Some(recorded.delivery), reason: None }
            }
            Released::Handshake => Self { id, status: "handshake", delivery: None, reason: None },
            Released::Refused(why) => Self { id, status: "refused", delivery: None, reason: Some(why) },
        }
    }
}

pub(crate) async fn release(
    State(operator): State<Arc<Operator>>,
    caller: MayOperate,
    Body(asked): Body<ReleaseRequest>,
) -> Result<Json<Done>, ApiError> {
    let ReleaseRequest { filter: wanted, count, cursor } = asked.checked()?;
    let bound = |name: &str, text: &Option<String>| text.as_deref().map(|text| bound(name, text)).transpose();
    let mut range = Range {
        from: bound("filter.after", &wanted.after)?.unwrap_or(Uuid::nil()),
        below: bound("filter.before", &wanted.before)?.unwrap_or(Uuid::max()),
    };
    if let Some(text) = &cursor {
        range.from = range.from.max(Uuid::from_u128(cursor::delivery(text)?.as_u128().saturating_add(1)));
    }
    if !operator.receiving.is_on() {
        return Err(ApiError::Conflict(
            "this gateway does not receive webhooks, so it can't verify requests: use one with the role ingest"
                .to_owned(),
        ));
    }
    let filter = Filter { source: wanted.source.clone(), reason: wanted.reason.clone(), ids: wanted.ids.clone() };
    let mut reading = operator.read().await?;
    if let Some(source) = &filter.source
        && !registry_queries::known(&mut reading, "", source).await?.1
    {
        return Err(ApiError::Unknown(format!("filter.source: no source has the name '{}'", source.escape_debug())));
    }
    if cursor.is_none() {
        let expected = sql::count(&mut reading, range, &filter).await?;
        if expected > UNCONFIRMED && !is_confirmed(expected, count) {
            return Err(ApiError::Conflict(format!(
                "count: this releases {expected} requests; confirm it with \"count\": {expected} (--count {expected})"
            )));
        }
    }
    let mut ids = sql::oldest(&mut reading, range, &filter, MOST as i64 + 1).await?;
    drop(reading);
    if let Some(missing) = wanted.ids.iter().flatten().find(|id| cursor.is_none() && !ids.contains(id)) {
        return Err(ApiError::Unknown(format!(
            "filter.ids: no refused request is kept under {missing}: it was released, has expired, or \
             was replaced by newer ones"
        )));
    }
    let more = ids.len() > MOST;
    ids.truncate(MOST);
    if ids.is_empty() {
        return Ok(Json(Done { released: 0, refused: 0, items: Vec::new(), next: None }));
    }
    let order = json!({"filter": wanted, "requests": ids.len()});
    let Operator { receiving, pool, data_keys, .. } = &*operator;
    let results = release::release(receiving, pool, data_keys, &ids, (&caller.name, &order)).await?;
    let last = results.last().map(|(id, _)| *id);
    let next = last.filter(|last| more || ids.last() != Some(last)).map(cursor::of_delivery);
    let items: Vec<Item> = results.into_iter().map(Item::of).collect();
    let refused = items.iter().filter(|item| item.reason.is_some()).count();
    Ok(Json(Done { released: items.len() - refused, refused, items, next }))
}
