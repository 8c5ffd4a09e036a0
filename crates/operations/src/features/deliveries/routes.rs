//! `/deliveries`: searches deliveries, shows one in full, returns its body.

use hookgate_receive::stored_keys;
use hookgate_store::hashes::storable_key;
use hookgate_store::sql::deliveries;
use hookgate_store::sql::search::like;
use hookgate_store::sql::search::scan::Order;
use hookgate_store::sql::tenants;
use uuid::Uuid;

use super::api::{Attempt, Delivery, DeliveryState, DeliverySummary, Job};
use super::body::Download;
use super::contents::{self, BodyCondition};
use super::sql::{self, Filter};
use super::{NO_DELIVERY, ROWS, Range, Visible, events, jobs_sql, must_exist, page, sent};
use crate::api::{
    AFTER, ApiError, BEFORE, CURSOR, Caller, Json, JsonResult, LIMIT, Operator, OperatorState, Page, Parameter,
    Parameters, Routes, SOURCE, TENANT, cursor,
};
use crate::features::archive::or_archived;
use crate::features::filter::{self, stored_key};

#[rustfmt::skip]
pub(super) fn table(routes: Routes) -> Routes {
    routes
        .get_for_tenants("/deliveries", "Searches deliveries, newest first", SEARCH, list)
        .get_for_tenants("/deliveries/{id}", "Shows a delivery with its headers, body, jobs, attempts and history", &[], show)
        .get_for_tenants("/deliveries/{id}/body", "Sends the body as it was received", &[], body)
        .get_for_tenants("/deliveries/{id}/events", "Lists a delivery's events, of which a batch has many", events::PARAMETERS, events::list)
        .get_for_tenants("/deliveries/{id}/jobs", "Lists a delivery's jobs, at most 1,000", &[], jobs)
        .get_for_tenants("/deliveries/{id}/attempts", "Lists a delivery's attempts, newest first, at most 1,000", &[], attempts)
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
    TENANT,
    Parameter::text("handler", "Deliveries that this handler got. Only its jobs then decide the state and the error"),
    EVENT,
    Parameter::word("state", DeliveryState::NAMES, "Deliveries in this state"),
    Parameter::word("retrying", &["true", "false"], "Whether a failed attempt will be retried"),
    Parameter::word("held", &["true", "false"], "Whether a job is waiting for approval"),
    Parameter::word("errors", &["true", "false"], "Whether to add each delivery's error, which may quote its payload"),
    Parameter::text("id", "hookgate's delivery id, or the provider's id"),
    Parameter::text("operation", "A `hookgate-operation-id`: the webhook or command, its messages and compensations"),
    Parameter::text("key", "Exactly this ordering key, the source's or a handler's own"),
    Parameter::text(
        "exact",
        "Exactly this delivery id, event id, ordering key or tenant. Unlike `search`, it uses indexes",
    ),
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
        tenant: parameters.get("tenant").map(str::to_owned),
        handler: parameters.get("handler").map(str::to_owned),
        state: parameters.word("state")?,
        retrying: parameters.word("retrying")?.map(|word| word == "true"),
        held: parameters.word("held")?.map(|word| word == "true"),
        shows_errors: parameters.word("errors")? == Some("true"),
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
    let is_other_search = id.or(text).or(parameters.get("operation")).is_some() || condition.is_some();
    if filter.key.is_some() && is_other_search {
        return Err(ApiError::invalid("key can't be combined with id, operation, search or pointer"));
    }
    if let Some(exact) = parameters.get("exact") {
        if is_other_search || filter.key.is_some() {
            return Err(ApiError::invalid("exact can't be combined with id, key, operation, search or pointer"));
        }
        filter.exact = Some(storable_key(exact));
        filter.or_ids.extend(Uuid::parse_str(exact).ok());
    }
    let reads_tenant = filter.tenant.is_some() && tenants::are_read(&mut *operator.read().await?).await?;
    if filter.key.is_some() || filter.exact.is_some() || reads_tenant && !is_other_search {
        return by_key(&operator, range, &filter, limit).await.map(Json);
    }
    if reads_tenant {
        filter::read_keys(&operator, range.scanned()).await?;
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
        let own = Uuid::parse_str(id).ok();
        let ids = sql::meant_by(&mut reading, own, &(operator.receipt_key)(id)).await?;
        // `sql::meant_by` looks for an event id only in the receipts (deduplication records) of the file's sources. But
        // not every event is deduplicated by its id, and an endpoint may have the same id.
        let is_all = !ids.is_empty()
            && filter.tenant.is_none()
            && (text.is_some()
                || own.is_some_and(|own| ids.contains(&own))
                || !sql::has_endpoints(&mut reading).await?);
        if is_all {
            filter.ids = Some(ids);
        } else {
            (filter.provider_id, filter.search) = (parameters.get("id").map(str::to_owned), text.map(str::to_owned));
            filter.or_ids = ids;
        }
    }
    Ok(Json(page(&operator, &mut reading, range, &filter, limit).await?))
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

/// Returns a page of a search by key. First reads the missing keys of the deliveries that the page covers.
async fn by_key(
    operator: &Operator,
    range: Range,
    filter: &Filter,
    limit: i64,
) -> Result<Page<DeliverySummary>, ApiError> {
    let reach = stored_keys::reach(&mut *operator.read().await?, range.scanned(), Order::NewestFirst).await?;
    let range = Range { from: reach.unwrap_or(range.from), ..range };
    filter::read_keys(operator, range.scanned()).await?;
    let page = page(operator, &mut *operator.read().await?, range, filter, limit).await?;
    Ok(Page { next: page.next.or(reach.map(cursor::of_delivery)), ..page })
}

async fn conflicts(operator: OperatorState, parameters: Parameters) -> JsonResult<Page<DeliverySummary>> {
    let filter =
        Filter { source: parameters.get("source").map(str::to_owned), conflicts_only: true, ..Filter::default() };
    let range = Range::of(&parameters)?;
    let limit = parameters.limit()?;
    let mut reading = operator.read().await?;
    Ok(Json(page(&operator, &mut reading, range, &filter, limit).await?))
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
    let filter = Filter { ids: Some(ids.items), ..filter };
    let items = page(&operator, &mut reading, Range { from: Uuid::nil(), below }, &filter, limit).await?.items;
    Ok(Json(Page { items, next: ids.next }))
}

async fn show(operator: OperatorState, caller: Caller, Visible(id): Visible) -> JsonResult<Delivery> {
    or_archived(&operator, id, super::read(&operator, &caller, id).await).await.map(Json)
}

async fn jobs(operator: OperatorState, Visible(id): Visible) -> JsonResult<Page<Job>> {
    let mut reading = operator.read().await?;
    must_exist(&mut reading, id).await?;
    let items = jobs_sql::jobs(&mut reading, &operator.data_keys, id, ROWS).await?;
    Ok(Json(Page { items, next: None }))
}

async fn attempts(operator: OperatorState, Visible(id): Visible) -> JsonResult<Page<Attempt>> {
    let mut reading = operator.read().await?;
    must_exist(&mut reading, id).await?;
    let items = jobs_sql::attempts(&mut reading, &operator.data_keys, id, ROWS).await?;
    Ok(Json(Page { items, next: None }))
}

/// Returns the body as received. The sender controls these bytes, so they are served as a download that no browser
/// executes.
async fn body(operator: OperatorState, Visible(id): Visible) -> Result<Download, ApiError> {
    let mut reading = operator.read().await?;
    if let Some(at) = deliveries::erased_at(&mut reading, id).await? {
        return Err(ApiError::Erased(at));
    }
    let stored = deliveries::load(&mut reading, &operator.data_keys, id, None).await?;
    drop(reading);
    let stored = or_archived(&operator, id, stored.ok_or(NO_DELIVERY)).await?;
    Ok(Download { id, content_type: stored.content_type, body: stored.body.into() })
}
