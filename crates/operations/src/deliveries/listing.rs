//! Goes through the deliveries that a filter selects, newest first: a page of them, their number, or their jobs.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use hookgate_receive::routing::stored_keys;
use hookgate_store::sql::ordering::ordering_keys;
use hookgate_store::sql::requests::tenants;
use hookgate_store::sql::retention::partitions::stamped_at;
use hookgate_store::sql::search::Stamp;
use hookgate_store::sql::search::lookup::{self, SearchHint};
use hookgate_store::sql::search::scan::{self, Order, Window};
use sqlx::PgConnection;
use uuid::Uuid;

use super::Range;
use super::api::{DeliveryCount, DeliveryPage, DeliverySummary};
use super::{Filter, jobs_sql, sql};
use crate::filter::{self, DeliveryFilter};
use hookgate_api::{ApiError, Operator, Page, Parameters, cursor};

/// How many deliveries a filtered search examines for one page.
const MAX_SCANNED_DELIVERIES: i64 = 5_000;
/// How many deliveries one page examines if they are chosen by state, key, id or source, so that most of them match.
const MAX_INDEXED_CANDIDATES: i64 = 1_000;
/// How many deliveries one statement counts without a filter.
const COUNT_BATCH_SIZE: i64 = 100_000;
/// After this time, a request returns what it has found in errors and bodies, or counted, and the next one goes on.
const TIME_LIMIT: Duration = Duration::from_millis(500);

/// Returns a page of the newest matching deliveries. Only one window is examined, so the page may be short even if more
/// deliveries match. The next page then starts where the window ended.
pub(super) async fn page(
    operator: &Operator,
    range: Range,
    filter: Filter,
    limit: i64,
) -> Result<DeliveryPage, ApiError> {
    let (range, reach) = with_keys(operator, range, &filter).await?;
    let mut reading = operator.read().await?;
    let filter = filter.resolve(&mut reading).await?;
    let prefilter = filter.prefilter(&mut reading).await?;
    let most = match prefilter.hint {
        _ if filter.is_open() => limit + 1,
        SearchHint::None if prefilter.sources.is_none() => MAX_SCANNED_DELIVERIES,
        _ => MAX_INDEXED_CANDIDATES.max(limit + 1),
    };
    let mut window = lookup::window(
        &mut reading,
        &prefilter,
        (range.scanned(), Order::NewestFirst),
        most,
    )
    .await?;
    if filter.reads_contents() {
        let limits = (limit as usize + 1, Instant::now() + TIME_LIMIT);
        filter
            .narrow(&mut reading, &operator.data_keys, &mut window, limits)
            .await?;
    }
    let mut items = sql::list(
        &mut reading,
        &operator.data_keys,
        &window,
        &filter,
        limit + 1,
    )
    .await?;
    let is_full = items.len() as i64 > limit;
    items.truncate(limit as usize);
    if filter.shows_errors && !items.is_empty() {
        add_handlers(&mut reading, &mut items).await?;
    }
    let end = items
        .last()
        .filter(|_| is_full)
        .map(|last| last.id)
        .or(window.end)
        .or(reach);
    Ok(DeliveryPage {
        items,
        next: end.map(cursor::encode_delivery),
        reached: time_of(end),
    })
}

async fn add_handlers(
    conn: &mut PgConnection,
    deliveries: &mut [DeliverySummary],
) -> sqlx::Result<()> {
    let ids: Vec<Uuid> = deliveries.iter().map(|delivery| delivery.id).collect();
    for summary in jobs_sql::handler_summaries(conn, &ids).await? {
        if let Some(delivery) = deliveries
            .iter_mut()
            .find(|delivery| delivery.id == summary.delivery)
        {
            delivery.handlers.push(summary);
        }
    }
    Ok(())
}

/// The ids on a page of the list with this filter.
pub(crate) async fn ids(
    operator: &Operator,
    range: Range,
    filter: Filter,
) -> Result<Page<Uuid>, ApiError> {
    let DeliveryPage { items, next, .. } =
        page(operator, range, filter, MAX_INDEXED_CANDIDATES).await?;
    Ok(Page {
        items: items.iter().map(|delivery| delivery.id).collect(),
        next,
    })
}

/// A page of the newest deliveries of a source, or of all.
pub async fn newest(
    operator: &Operator,
    source: Option<&str>,
    range: Range,
    limit: i64,
) -> Result<Page<DeliverySummary>, ApiError> {
    let filter = Filter {
        source: source.map(str::to_owned),
        ..Filter::default()
    };
    page(operator, range, filter, limit)
        .await
        .map(|DeliveryPage { items, next, .. }| Page { items, next })
}

/// Counts the matches in the newest part of the range.
pub(super) async fn count(
    operator: &Operator,
    whole: Range,
    filter: Filter,
) -> Result<DeliveryCount, ApiError> {
    let until = Instant::now() + TIME_LIMIT;
    let (mut range, reach) = with_keys(operator, whole, &filter).await?;
    let mut reading = operator.read().await?;
    ordering_keys::without_jit(&mut reading).await?;
    let filter = filter.resolve(&mut reading).await?;
    let prefilter = filter.prefilter(&mut reading).await?;
    let mut count = 0;
    let end = loop {
        let most = if filter.is_open() {
            COUNT_BATCH_SIZE
        } else {
            MAX_SCANNED_DELIVERIES
        };
        let mut window = lookup::window(
            &mut reading,
            &prefilter,
            (range.scanned(), Order::NewestFirst),
            most,
        )
        .await?;
        count += match (filter.is_open(), window.end) {
            (true, Some(_)) => most,
            (true, None) => sql::count_all(&mut reading, window.range).await?,
            (false, _) => {
                filter
                    .narrow(
                        &mut reading,
                        &operator.data_keys,
                        &mut window,
                        (usize::MAX, until),
                    )
                    .await?;
                window.listed().len() as i64
            }
        };
        match window.end {
            Some(end) if Instant::now() < until => range.below = end,
            end => break end.or(reach),
        }
    };
    let oldest = if end.is_some() {
        oldest(&mut reading, whole).await?
    } else {
        None
    };
    Ok(DeliveryCount {
        count,
        next: end.map(cursor::encode_delivery),
        reached: time_of(end),
        oldest,
    })
}

async fn oldest(conn: &mut PgConnection, range: Range) -> sqlx::Result<Option<Stamp>> {
    scan::nth(conn, range.scanned(), Order::OldestFirst, 1)
        .await
        .map(time_of)
}

fn time_of(id: Option<Uuid>) -> Option<Stamp> {
    id.and_then(stamped_at).map(Stamp)
}

/// For a search by key or tenant, reads the missing keys of the newest deliveries. Returns the part of the range that
/// can be searched, and its start if it is not the whole.
async fn with_keys(
    operator: &Operator,
    range: Range,
    filter: &Filter,
) -> Result<(Range, Option<Uuid>), ApiError> {
    let needs_keys = filter.key.is_some()
        || filter.exact.is_some()
        || filter.tenant.is_some() && tenants::are_read(&mut *operator.read().await?).await?;
    if !needs_keys {
        return Ok((range, None));
    }
    // Clients read only the first page of a search by id.
    let reach = match filter.provider_id {
        Some(_) => None,
        None => {
            stored_keys::scan_limit(
                &mut *operator.read().await?,
                range.scanned(),
                Order::NewestFirst,
            )
            .await?
        }
    };
    let range = Range {
        from: reach.unwrap_or(range.from),
        ..range
    };
    filter::read_keys(operator, range.scanned()).await?;
    Ok((range, reach))
}

/// Selects the rows of another list, such as jobs, by their deliveries.
pub(crate) struct ByDelivery {
    filter: Filter,
    range: scan::Range,
}

impl ByDelivery {
    pub(crate) fn from_parameters(parameters: &Parameters) -> Result<Self, ApiError> {
        let (after, before) = (parameters.bound("after")?, parameters.bound("before")?);
        Ok(Self {
            filter: Filter::parse(&DeliveryFilter::shared(parameters))?,
            range: scan::Range::below(after.unwrap_or_default(), before.unwrap_or(Uuid::max())),
        })
    }

    /// Uses only the parts of a filter that can tell the jobs of one delivery apart.
    pub(crate) fn within_delivery(filter: &DeliveryFilter) -> Result<Self, ApiError> {
        let DeliveryFilter {
            event,
            ordering_key,
            status,
            error,
            pointer,
            equals,
            ..
        } = filter.clone();
        let of_job = DeliveryFilter {
            event,
            ordering_key,
            status,
            error,
            pointer,
            equals,
            ..DeliveryFilter::default()
        };
        Ok(Self {
            filter: Filter::parse(&of_job)?,
            range: scan::Range::below(Uuid::nil(), Uuid::max()),
        })
    }

    /// Drops the other rows from a page. `of` gives a row's delivery, handler and event. The caller must hold no connection.
    pub(crate) async fn keep<T>(
        mut self,
        operator: &Operator,
        mut page: Page<T>,
        of: fn(&T) -> (Uuid, (&str, i32)),
    ) -> Result<Page<T>, ApiError> {
        page.items.retain(|row| self.range.contains(of(row).0));
        if let Some(field) = self.filter.field.take() {
            let mut reading = operator.read().await?;
            for id in page
                .items
                .iter()
                .map(|row| of(row).0)
                .collect::<BTreeSet<_>>()
            {
                let events = field
                    .clone()
                    .events_of(&mut reading, &operator.data_keys, id)
                    .await?;
                page.items
                    .retain(|row| matches!(of(row), (other, (_, event)) if other != id || events.contains(&event)));
            }
        }
        let ids = page.items.iter().map(|row| of(row).0);
        let Some((first, last)) = ids
            .clone()
            .min()
            .zip(ids.max())
            .filter(|_| !self.filter.is_open())
        else {
            return Ok(page);
        };
        let range = scan::Range {
            after: scan::just_before(first),
            last,
        };
        if self.filter.key.is_some() {
            filter::read_keys(operator, range).await?;
        }
        let kinds: BTreeSet<_> = page
            .items
            .iter()
            .map(of)
            .map(|(_, (handler, event))| (handler.to_owned(), event))
            .collect();
        let mut reading = operator.read().await?;
        let until = Instant::now() + filter::COUNT_TIMEOUT;
        // Another handler's failure, or another event of the request, says nothing of this job.
        for (handler, event) in kinds {
            let kind = (handler.as_str(), event);
            let mut window = Window::whole(range, Order::NewestFirst);
            window.keep(
                page.items
                    .iter()
                    .map(of)
                    .filter(|(_, other)| *other == kind)
                    .map(|(id, _)| id)
                    .collect(),
                None,
            );
            let filter = Filter {
                handler: Some(handler.clone()),
                only_event: Some(event),
                ..self.filter.clone()
            };
            filter
                .narrow(
                    &mut reading,
                    &operator.data_keys,
                    &mut window,
                    (usize::MAX, until),
                )
                .await?;
            if window.end.is_some() {
                return Err(ApiError::invalid(
                    "the errors of this page could not be read in 20 s: lower limit",
                ));
            }
            page.items
                .retain(|row| of(row).1 != kind || window.listed().contains(&of(row).0));
        }
        Ok(page)
    }
}
