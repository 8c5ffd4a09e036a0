//! `/deliveries`: searches deliveries, shows one in full, returns its body.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hookgate_providers::{Coding, Headers, Provider, Request, document, element, find};
use http::{HeaderValue, StatusCode, header};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use sqlx::PgConnection;
use uuid::Uuid;

use super::contents;
use super::jobs_sql::{self, AnswerRow, AttemptRow, JobRow};
use super::sql::{self, CopyRow, Detail, Filter, Range, Summary};
use super::timeline::{Moment, Parts};
use crate::api::Operator;
use crate::api::cursor::{self, Page};
use crate::api::error::ApiError;
use crate::api::masking::{self, HeaderLine};
use crate::api::openapi::{Answers, Description};
use crate::api::parameters::{AFTER, BEFORE, CURSOR, LIMIT, Parameter, Parameters, SOURCE};
use crate::api::path::{Path, Segment};
use crate::api::routes::Routes;
use crate::handler::envelope::Envelope;
use crate::headers;
use crate::operations::approval;
use crate::operations::bulk_replay::STATES;
use crate::operations::erasure::routes::{ordering_key, read_range};
use crate::store::search::{like, replayable};
use crate::store::{deliveries, replays};

#[rustfmt::skip]
pub(super) fn table(routes: Routes) -> Routes {
    routes
        .get("/deliveries", "Searches deliveries, newest first", SEARCH, list)
        .get("/deliveries/{id}", "Shows a delivery with its headers, body, jobs, attempts and history", &[], show)
        .get("/deliveries/{id}/body", "Sends the body as it was received", &[], body)
        .get("/deliveries/{id}/jobs", "Lists a delivery's jobs, at most 1,000", &[], super::jobs::jobs)
        .get("/deliveries/{id}/attempts", "Lists a delivery's attempts, newest first, at most 1,000", &[], super::jobs::attempts)
        .get("/late-deliveries", "Lists deliveries that were recorded long after they were received, newest first", super::late::SEARCH, super::late::list)
        .get("/conflicts", "Lists deliveries that reused an id with another body, or were held back because of an earlier one",
             &[SOURCE, AFTER, BEFORE, LIMIT, CURSOR], conflicts)
}

/// How many deliveries a filtered search examines for one page.
pub(crate) const EXAMINED: i64 = 5_000;
/// How many deliveries one page examines if the parameter `search` is given. The limit is lower than `EXAMINED`,
/// because this search also reads the bodies.
const EXAMINED_BODIES: i64 = 1_000;
/// How many bytes of a body the preview shows.
const PREVIEW: usize = 64 * 1024;
/// The size limit for checking whether a body is valid JSON. Larger bodies are not parsed.
const EXAMINED_BYTES: usize = 1024 * 1024;
/// The maximum number of rows of each kind (jobs, attempts, …) in a delivery's details.
pub(crate) const ROWS: i64 = 1_000;

pub(crate) const SEARCH: &[Parameter] = &[
    SOURCE,
    Parameter::text("event", "An event type; `*` matches any characters"),
    Parameter::word("state", &STATES, "Deliveries in this state"),
    Parameter::word("retrying", &["true", "false"], "Whether a failed attempt will be retried"),
    Parameter::word("held", &["true", "false"], "Whether a job is waiting for approval"),
    Parameter::text("id", "hookgate's delivery id, or the provider's id"),
    Parameter::text("operation", "A `hookgate-operation-id`: the webhook or command, its messages and compensations"),
    Parameter::text("key", "Exactly this ordering key, the source's or a handler's own"),
    Parameter::text("search", "An id, an ordering key, a part of the event type, or text in a body"),
    Parameter::text("pointer", "Deliveries whose JSON has a value at this JSON pointer. It needs `after`"),
    Parameter::text("equals", "The value to match at `pointer`, written without quotes"),
    AFTER,
    BEFORE,
    LIMIT,
    CURSOR,
];

pub(crate) async fn list(
    State(operator): State<Arc<Operator>>,
    parameters: Parameters,
) -> Result<Json<Page<Summary>>, ApiError> {
    let mut filter = Filter {
        source: parameters.get("source").map(str::to_owned),
        // The pattern `*` must match all events, even those without a type, as it does for a handler. So it sets no
        // filter.
        event: parameters.get("event").filter(|pattern| *pattern != "*").map(like),
        state: parameters.word("state")?,
        retrying: parameters.word("retrying")?.map(|word| word == "true"),
        held: parameters.word("held")?.map(|word| word == "true"),
        ..Filter::default()
    };
    let (range, limit) = (range(&parameters)?, parameters.limit()?);
    let (id, text) = (parameters.get("id"), parameters.get("search"));
    if text.is_some() && (id.is_some() || parameters.get("pointer").is_some()) {
        return Err(ApiError::Invalid("search already covers ids and contents: leave out id and pointer".to_owned()));
    }
    let wanted = contents::Wanted::of(&parameters)?;
    filter.key = ordering_key(parameters.get("key"))?;
    if filter.key.is_some() {
        if id.or(text).or(parameters.get("operation")).is_some() || wanted.is_some() {
            return Err(ApiError::Invalid("key can't be combined with id, operation, search or pointer".to_owned()));
        }
        read_keys(&operator, range).await?;
    }
    if let Some(operation) = parameters.get("operation").map(str::to_owned) {
        if id.or(text).is_some() || wanted.is_some() {
            return Err(ApiError::Invalid(
                "operation can't be combined with other searches: leave out id, search and pointer".to_owned(),
            ));
        }
        filter.operation = Some(operation.clone());
        let belongs = move |stored: &deliveries::Stored| contents::belongs_to(stored, &operation);
        return contents::page(&operator, range, &filter, belongs, limit).await.map(Json);
    }
    if let Some(wanted) = wanted {
        return contents::page(&operator, range, &filter, move |stored| wanted.is_in(stored), limit).await.map(Json);
    }
    let mut reading = operator.read().await?;
    if let Some(id) = id.or(text) {
        let key = (operator.receipt_key)(id);
        let ids = sql::meant_by(&mut reading, Uuid::parse_str(id).ok(), &key).await?;
        if !ids.is_empty() {
            let found = sql::among(&mut reading, &ids, range, &filter, limit + 1).await?;
            return Ok(Json(cut(found, limit, None)));
        }
        // `sql::meant_by` found nothing. It looks for an event id only in the receipts (deduplication records). But
        // not every event is deduplicated by its id, so search the deliveries themselves too.
        (filter.provider_id, filter.search) = (parameters.get("id").map(str::to_owned), text.map(str::to_owned));
    }
    Ok(Json(page(&mut reading, range, &filter, limit).await?))
}

/// Reads the missing keys of the deliveries that the first page of this range examines.
async fn read_keys(operator: &Operator, range: Range) -> Result<(), ApiError> {
    let end = sql::nth_newest(&mut *operator.read().await?, range, EXAMINED + 1).await?;
    let after = end.unwrap_or(Uuid::from_u128(range.from.as_u128().saturating_sub(1)));
    read_range(operator, replayable::Range { after, last: range.below }).await
}

pub(crate) async fn conflicts(
    State(operator): State<Arc<Operator>>,
    parameters: Parameters,
) -> Result<Json<Page<Summary>>, ApiError> {
    let filter =
        Filter { source: parameters.get("source").map(str::to_owned), conflicts_only: true, ..Filter::default() };
    let (range, limit) = (range(&parameters)?, parameters.limit()?);
    let mut reading = operator.read().await?;
    Ok(Json(page(&mut reading, range, &filter, limit).await?))
}

/// Returns the range of delivery ids to search: between `after` and `before`, excluding earlier pages.
fn range(parameters: &Parameters) -> Result<Range, ApiError> {
    let mut range = Range {
        from: parameters.bound("after")?.unwrap_or(Uuid::nil()),
        below: parameters.bound("before")?.unwrap_or(Uuid::max()),
    };
    if let Some(text) = parameters.get("cursor") {
        range.below = range.below.min(cursor::delivery(text)?);
    }
    Ok(range)
}

/// Returns a page of the newest matching deliveries. Only a limited number of rows is scanned, so the page may be short
/// even if more deliveries match.
async fn page(
    reading: &mut PgConnection,
    mut range: Range,
    filter: &Filter,
    limit: i64,
) -> Result<Page<Summary>, ApiError> {
    // A filtered search scans at most `most` rows. If the page is not full, the next page starts where the scan ended.
    let most = if filter.search.is_some() { EXAMINED_BODIES } else { EXAMINED };
    let end = if filter.is_open() { None } else { sql::nth_newest(reading, range, most).await? };
    let examined = if filter.is_open() { limit + 1 } else { most };
    range.from = end.unwrap_or(range.from);
    let found = sql::list(reading, range, examined, filter, limit + 1).await?;
    Ok(cut(found, limit, end))
}

/// Builds a page from up to `limit` + 1 rows. The extra row only shows that there is a next page. Without an extra row,
/// the next page starts at `examined_to`, the id at which a limited scan stopped.
fn cut(mut found: Vec<Summary>, limit: i64, examined_to: Option<Uuid>) -> Page<Summary> {
    let more = found.len() as i64 > limit;
    found.truncate(limit as usize);
    let last = if more { found.last().map(|d| d.id) } else { examined_to };
    Page { items: found, next: last.map(cursor::of_delivery) }
}

/// A delivery with all its details.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Delivery")]
pub(crate) struct Shown {
    #[serde(flatten)]
    summary: Summary,
    method: String,
    target: String,
    /// The path after the source's name and URL key. Null if there is none.
    path: Option<String>,
    /// The query without credentials. Null if nothing is left.
    query: Option<String>,
    /// The name of the token that a command was sent with.
    caller: Option<String>,
    /// The index (from 0) of the source's secret that verified the request.
    secret_index: i16,
    /// Whether duplicates of this delivery are detected. Detection needs an event id from the provider.
    deduplicated: bool,
    headers: Vec<HeaderLine>,
    body: BodyShown,
    jobs: Vec<JobRow>,
    attempts: Vec<AttemptRow>,
    answers: Vec<AnswerRow>,
    received_again: Vec<CopyRow>,
    conflicts: Vec<Uuid>,
    /// Everything that happened to the delivery, oldest first.
    timeline: Vec<Moment>,
}

/// A request body's metadata and preview. The preview of a compressed body shows its decoded content.
#[derive(Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "Body")]
pub(crate) struct BodyShown {
    /// The size of the received body in bytes.
    size: usize,
    content_type: Option<String>,
    /// The hash of the bytes as received.
    sha256: String,
    /// The first 64 KB, decompressed if `Content-Encoding` says so.
    preview: String,
    /// The encoding of `preview`: `utf-8` or `base64`.
    encoding: &'static str,
    /// Whether the body is longer than the preview.
    truncated: bool,
    /// Whether the body contains JSON from which ids, event types and keys can be read. Null for a body above 1 MB.
    parsed: Option<bool>,
}

pub(crate) async fn show(
    State(operator): State<Arc<Operator>>,
    Path(DeliveryId(id)): Path<DeliveryId>,
) -> Result<Json<Shown>, ApiError> {
    let mut reading = operator.read().await?;
    let Detail { summary, method, secret, deduplicated } = sql::detail(&mut reading, id).await?.ok_or(NO_DELIVERY)?;
    let stored = deliveries::load(&mut reading, &operator.data_keys, id, None).await?.ok_or(NO_DELIVERY)?;
    let provider = operator.settings().configured.provider(&summary.source, &summary.provider);
    let conflicts = match &summary.provider_id {
        Some(provider_id) => sql::conflicts(&mut reading, id, &(operator.receipt_key)(provider_id)).await?,
        None => Vec::new(),
    };
    let headers = headers::decode(&stored.headers);
    let jobs = jobs_sql::jobs(&mut reading, &operator.data_keys, id, ROWS).await?;
    let attempts = jobs_sql::attempts(&mut reading, &operator.data_keys, id, ROWS).await?;
    let answers = jobs_sql::answers(&mut reading, id, ROWS).await?;
    let copies = sql::copies(&mut reading, id, ROWS).await?;
    let replays = replays::of(&mut reading, id, ROWS).await?;
    let parts = Parts {
        summary: &summary,
        secret,
        copies: &copies,
        jobs: &jobs,
        attempts: &attempts,
        answers: &answers,
        replays,
        holds: approval::sql::of(&mut reading, id, ROWS).await?,
    };
    let (timeline, envelope) = (parts.timeline(), Envelope::of(&stored));
    Ok(Json(Shown {
        body: body_shown(&stored.body, stored.content_type.clone(), &stored.provider, &headers),
        headers: masking::headers(&headers, provider.as_ref()),
        target: masking::target(&stored.target, provider.as_ref()),
        query: envelope.shown_query(),
        path: envelope.path,
        caller: envelope.caller,
        method,
        secret_index: secret,
        deduplicated,
        jobs,
        attempts,
        answers,
        received_again: copies,
        timeline,
        conflicts,
        summary,
    }))
}

pub(crate) fn body_shown(body: &[u8], content_type: Option<String>, provider: &str, headers: &Headers) -> BodyShown {
    let coding = Coding::of(headers).unwrap_or(Coding::Identity);
    let mut shown = coding.decode_beginning(body, PREVIEW + 1);
    if shown.is_empty() {
        // Decompression failed, because the body is corrupt or its `Content-Encoding` is wrong. Show the raw bytes
        // instead.
        shown = Coding::Identity.decode_beginning(body, PREVIEW + 1);
    }
    let truncated = shown.len() > PREVIEW;
    let shown = &shown[..shown.len().min(PREVIEW)];
    let (encoding, preview) = match std::str::from_utf8(shown) {
        Ok(text) => ("utf-8", text.to_owned()),
        // The preview was cut in the middle of a multi-byte UTF-8 character. Drop the incomplete character.
        Err(e) if truncated && e.error_len().is_none() => {
            ("utf-8", String::from_utf8_lossy(&shown[..e.valid_up_to()]).into_owned())
        }
        Err(_) => ("base64", STANDARD.encode(shown)),
    };
    BodyShown {
        size: body.len(),
        content_type,
        sha256: hex::encode(Sha256::digest(body)),
        preview,
        encoding,
        truncated,
        parsed: (body.len() <= EXAMINED_BYTES).then(|| carries_json(provider, headers, body)),
    }
}

fn carries_json(provider: &str, headers: &Headers, body: &[u8]) -> bool {
    let provider = find(provider).unwrap_or(&Provider::DEFAULT);
    let document = document(provider, &Request { method: "POST", url: "", headers, body });
    element(&document, "").is_some()
}

/// Returns the body as received. The sender controls these bytes, so they are served as a download that no browser
/// executes.
pub(crate) async fn body(
    State(operator): State<Arc<Operator>>,
    Path(DeliveryId(id)): Path<DeliveryId>,
) -> Result<Download, ApiError> {
    let mut reading = operator.read().await?;
    if let Some(at) = deliveries::erased_at(&mut reading, id).await? {
        return Err(ApiError::Erased(at));
    }
    let stored = deliveries::load(&mut reading, &operator.data_keys, id, None).await?.ok_or(NO_DELIVERY)?;
    Ok(Download { id, content_type: stored.content_type, body: stored.body.into() })
}

/// The body of a delivery as a file.
#[derive(Debug)]
pub(crate) struct Download {
    id: Uuid,
    content_type: Option<String>,
    body: Body,
}

impl IntoResponse for Download {
    fn into_response(self) -> Response {
        let mut response = Response::new(self.body);
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
        let file = HeaderValue::try_from(format!("attachment; filename=\"{}.bin\"", self.id));
        headers.insert(header::CONTENT_DISPOSITION, file.unwrap_or(HeaderValue::from_static("attachment")));
        if let Some(content_type) = self.content_type.and_then(|text| HeaderValue::try_from(text).ok()) {
            headers.insert("hookgate-content-type", content_type);
        }
        response
    }
}

impl Answers for Download {
    fn describe(route: &mut Description<'_>) {
        let says = "The bytes; `hookgate-content-type` is the received type";
        route.answers(StatusCode::OK, says, Some(("application/octet-stream", json!({}))));
    }
}

pub(crate) const NO_DELIVERY: ApiError =
    ApiError::NotFound("no delivery has this id, or it was purged after its retention period");

/// A delivery's id in the path.
#[derive(Debug)]
pub(crate) struct DeliveryId(pub(crate) Uuid);

impl Segment for DeliveryId {
    fn schema() -> Value {
        json!({"type": "string", "format": "uuid"})
    }

    fn read(text: &str) -> Result<Self, ApiError> {
        delivery_id(text).map(Self)
    }
}

pub(crate) fn delivery_id(text: &str) -> Result<Uuid, ApiError> {
    Uuid::parse_str(text).map_err(|_| {
        ApiError::Invalid(
            "the path needs hookgate's delivery id, a UUID; GET /api/v1/deliveries?id=… looks up a provider's id"
                .to_owned(),
        )
    })
}
