//! `/deliveries`: searches deliveries, shows one in full, returns its body.

use uuid::Uuid;

use super::api::{Attempt, Delivery, DeliveryState, DeliverySummary, Job};
use super::body::Download;
use super::contents::{self, BodyCondition};
use super::events;
use super::sql::{self, Filter};
use super::{DeliveryId, EXAMINED, NO_DELIVERY, ROWS, Range, jobs_sql, must_exist, page, sent};
use crate::api::parameters::{AFTER, BEFORE, CURSOR, LIMIT, Parameter, Parameters, SOURCE};
use crate::api::path::Path;
use crate::api::{ApiError, Json, JsonResult, Operator, OperatorState, Page, Routes, cursor};
use crate::operations::archive::or_archived;
use crate::operations::filter::{self, stored_key};
use crate::store::deliveries;
use crate::store::search::{like, scan};

#[rustfmt::skip]
pub(super) fn table(routes: Routes) -> Routes {
    routes
        .get("/deliveries", "Searches deliveries, newest first", SEARCH, list)
        .get("/deliveries/{id}", "Shows a delivery with its headers, body, jobs, attempts and history", &[], show)
        .get("/deliveries/{id}/body", "Sends the body as it was received", &[], body)
        .get("/deliveries/{id}/events", "Lists a delivery's events, of which a batch has many", events::PARAMETERS, events::list)
        .get("/deliveries/{id}/jobs", "Lists a delivery's jobs, at most 1,000", &[], jobs)
        .get("/deliveries/{id}/attempts", "Lists a delivery's attempts, newest first, at most 1,000", &[], attempts)
        .get("/deliveries/{id}/sent", "Shows what the attempts of forwards sent, by running their scripts again", sent::PARAMETERS, sent::route)
        .get("/late-deliveries", "Lists deliveries that were recorded long after they were received, newest first", LATE, late)
        .get("/conflicts", "Lists deliveries that reused an id with another body, or were held back because of an earlier one",
             &[SOURCE, AFTER, BEFORE, LIMIT, CURSOR], conflicts)
}

const EVENT: Parameter = Parameter::text("event", "An event type; `*` matches any characters");

const LATE: &[Parameter] = &[
    SOURCE,
    EVENT,
    Parameter::time("recorded_after", "Only deliveries that were recorded at this time or later"),
    LIMIT,
    CURSOR,
];

const SEARCH: &[Parameter] = &[
    SOURCE,
    EVENT,
    Parameter::word("state", DeliveryState::NAMES, "Deliveries in this state"),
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

async fn list(operator: OperatorState, parameters: Parameters) -> JsonResult<Page<DeliverySummary>> {
    let mut filter = Filter {
        state: parameters.word("state")?,
        retrying: parameters.word("retrying")?.map(|word| word == "true"),
        held: parameters.word("held")?.map(|word| word == "true"),
        ..by_source_and_event(&parameters)
    };
    let range = Range::of(&parameters)?;
    let limit = parameters.limit()?;
    let id = parameters.get("id");
    let text = parameters.get("search");
    if text.is_some() && (id.is_some() || parameters.get("pointer").is_some()) {
        return Err(ApiError::invalid("search already covers ids and contents: leave out id and pointer"));
    }
    let condition = BodyCondition::of(&parameters)?;
    filter.key = stored_key(parameters.get("key"))?;
    if filter.key.is_some() {
        if id.or(text).or(parameters.get("operation")).is_some() || condition.is_some() {
            return Err(ApiError::invalid("key can't be combined with id, operation, search or pointer"));
        }
        read_keys(&operator, range).await?;
    }
    if let Some(operation) = parameters.get("operation").map(str::to_owned) {
        if id.or(text).is_some() || condition.is_some() {
            return Err(ApiError::invalid(
                "operation can't be combined with other searches: leave out id, search and pointer",
            ));
        }
        filter.operation = Some(operation.clone());
        let belongs = move |stored: &deliveries::Stored| contents::belongs_to(stored, &operation);
        return contents::page(&operator, range, &filter, belongs, limit).await.map(Json);
    }
    if let Some(condition) = condition {
        return contents::page(&operator, range, &filter, move |stored| condition.is_in(stored), limit).await.map(Json);
    }
    let mut reading = operator.read().await?;
    if let Some(id) = id.or(text) {
        let key = (operator.receipt_key)(id);
        let ids = sql::meant_by(&mut reading, Uuid::parse_str(id).ok(), &key).await?;
        if !ids.is_empty() {
            let found = sql::among(&mut reading, &ids, range, &filter, limit + 1).await?;
            return Ok(Json(Page::cut(found, limit, |last| cursor::of_delivery(last.id))));
        }
        // `sql::meant_by` found nothing. It looks for an event id only in the receipts (deduplication records). But
        // not every event is deduplicated by its id, so search the deliveries themselves too.
        (filter.provider_id, filter.search) = (parameters.get("id").map(str::to_owned), text.map(str::to_owned));
    }
    Ok(Json(page(&mut reading, range, &filter, limit).await?))
}

fn by_source_and_event(parameters: &Parameters) -> Filter {
    Filter {
        source: parameters.get("source").map(str::to_owned),
        // The pattern `*` must match all events, even those without a type, as it does for a handler. So it sets no
        // filter.
        event: parameters.get("event").filter(|pattern| *pattern != "*").map(like),
        ..Filter::default()
    }
}

/// Reads the missing keys of the deliveries that the first page of this range examines.
async fn read_keys(operator: &Operator, range: Range) -> Result<(), ApiError> {
    let end = sql::nth_newest(&mut *operator.read().await?, range, EXAMINED + 1).await?;
    let after = end.unwrap_or(Uuid::from_u128(range.from.as_u128().saturating_sub(1)));
    filter::read_keys(operator, scan::Range { after, last: range.below }).await
}

async fn conflicts(operator: OperatorState, parameters: Parameters) -> JsonResult<Page<DeliverySummary>> {
    let filter =
        Filter { source: parameters.get("source").map(str::to_owned), conflicts_only: true, ..Filter::default() };
    let range = Range::of(&parameters)?;
    let limit = parameters.limit()?;
    let mut reading = operator.read().await?;
    Ok(Json(page(&mut reading, range, &filter, limit).await?))
}

/// A delivery's id has the time at which it was received. So a delivery that is released, or that waited in an intake
/// log, appears behind the position of a reader that follows `/deliveries`. Such a reader finds it here.
async fn late(operator: OperatorState, parameters: Parameters) -> JsonResult<Page<DeliverySummary>> {
    let filter = by_source_and_event(&parameters);
    let from = parameters.time("recorded_after")?.unwrap_or_default();
    let limit = parameters.limit()?;
    let below = parameters.get("cursor").map_or(Ok(Uuid::max()), cursor::delivery)?;
    let mut reading = operator.read().await?;
    let ids = Page::cut(sql::late(&mut reading, from, below, limit + 1).await?, limit, |id| cursor::of_delivery(*id));
    let items = sql::among(&mut reading, &ids.items, Range { from: Uuid::nil(), below }, &filter, limit).await?;
    Ok(Json(Page { items, next: ids.next }))
}

async fn show(operator: OperatorState, Path(DeliveryId(id)): Path<DeliveryId>) -> JsonResult<Delivery> {
    or_archived(&operator, id, super::read(&operator, id).await).await.map(Json)
}

async fn jobs(operator: OperatorState, Path(DeliveryId(id)): Path<DeliveryId>) -> JsonResult<Page<Job>> {
    let mut reading = operator.read().await?;
    must_exist(&mut reading, id).await?;
    let items = jobs_sql::jobs(&mut reading, &operator.data_keys, id, ROWS).await?;
    Ok(Json(Page { items, next: None }))
}

async fn attempts(operator: OperatorState, Path(DeliveryId(id)): Path<DeliveryId>) -> JsonResult<Page<Attempt>> {
    let mut reading = operator.read().await?;
    must_exist(&mut reading, id).await?;
    let items = jobs_sql::attempts(&mut reading, &operator.data_keys, id, ROWS).await?;
    Ok(Json(Page { items, next: None }))
}

/// Returns the body as received. The sender controls these bytes, so they are served as a download that no browser
/// executes.
async fn body(operator: OperatorState, Path(DeliveryId(id)): Path<DeliveryId>) -> Result<Download, ApiError> {
    let mut reading = operator.read().await?;
    if let Some(at) = deliveries::erased_at(&mut reading, id).await? {
        return Err(ApiError::Erased(at));
    }
    let stored = deliveries::load(&mut reading, &operator.data_keys, id, None).await?;
    drop(reading);
    let stored = or_archived(&operator, id, stored.ok_or(NO_DELIVERY)).await?;
    Ok(Download { id, content_type: stored.content_type, body: stored.body.into() })
}
