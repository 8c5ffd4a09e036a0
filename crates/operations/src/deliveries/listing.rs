//! Lists and counts the deliveries that match a filter, newest first, and applies the same filters to lists of jobs.
//!
//! A search must not slow down ingest. So each query examines a *window*, which is a limited number of deliveries, and
//! the response has a cursor with which the client continues. Delivery ids are ordered by time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use hookgate_api::{ApiError, Operator, Page, Parameters, cursor};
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
use super::contents::BodyCondition;
use super::{Filter, jobs_sql, sql};
use crate::filter::{self, DeliveryFilter};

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
    let (range, key_scan_end) = fill_missing_keys(operator, range, &filter).await?;
    let mut tx = operator.read().await?;
    let filter = filter.resolve(&mut tx).await?;
    let prefilter = filter.prefilter(&mut tx).await?;

    // Without a filter, every delivery matches. One extra row then shows whether there is a next page.
    let window_size = match prefilter.hint {
        _ if filter.is_open() => limit + 1,
        SearchHint::None if prefilter.sources.is_none() => MAX_SCANNED_DELIVERIES,
        _ => MAX_INDEXED_CANDIDATES.max(limit + 1),
    };
    let mut window = lookup::window(
        &mut tx,
        &prefilter,
        (range.scanned(), Order::NewestFirst),
        window_size,
    )
    .await?;
    if filter.reads_contents() {
        let limits = (limit as usize + 1, Instant::now() + TIME_LIMIT);
        filter
            .narrow(&mut tx, &operator.data_keys, &mut window, limits)
            .await?;
    }

    let mut items = sql::list(&mut tx, &operator.data_keys, &window, &filter, limit + 1).await?;
    let is_full = items.len() as i64 > limit;
    items.truncate(limit as usize);
    if filter.shows_errors && !items.is_empty() {
        add_handlers(&mut tx, &mut items).await?;
    }

    // The next page starts at the first limit that was reached: the page size, the window or the scan for keys.
    let end = items
        .last()
        .filter(|_| is_full)
        .map(|last| last.id)
        .or(window.end)
        .or(key_scan_end);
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
    let deadline = Instant::now() + TIME_LIMIT;
    let (mut range, key_scan_end) = fill_missing_keys(operator, whole, &filter).await?;
    let mut tx = operator.read().await?;
    ordering_keys::without_jit(&mut tx).await?;
    let filter = filter.resolve(&mut tx).await?;
    let prefilter = filter.prefilter(&mut tx).await?;

    let mut count = 0;
    let end = loop {
        let window_size = if filter.is_open() {
            COUNT_BATCH_SIZE
        } else {
            MAX_SCANNED_DELIVERIES
        };
        let mut window = lookup::window(
            &mut tx,
            &prefilter,
            (range.scanned(), Order::NewestFirst),
            window_size,
        )
        .await?;
        count += match (filter.is_open(), window.end) {
            (true, Some(_)) => window_size,
            (true, None) => sql::count_all(&mut tx, window.range).await?,
            (false, _) => {
                filter
                    .narrow(
                        &mut tx,
                        &operator.data_keys,
                        &mut window,
                        (usize::MAX, deadline),
                    )
                    .await?;
                window.listed().len() as i64
            }
        };

        match window.end {
            Some(end) if Instant::now() < deadline => range.below = end,
            end => break end.or(key_scan_end),
        }
    };

    let oldest = if end.is_some() {
        oldest(&mut tx, whole).await?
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
async fn fill_missing_keys(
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
    let key_scan_end = match filter.provider_id {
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
        from: key_scan_end.unwrap_or(range.from),
        ..range
    };
    filter::read_keys(operator, range.scanned()).await?;
    Ok((range, key_scan_end))
}

/// Selects the rows of another list, such as jobs, by their deliveries.
pub(crate) struct ByDelivery {
    filter: Filter,
    range: Range,
}

impl ByDelivery {
    pub(crate) fn from_parameters(parameters: &Parameters) -> Result<Self, ApiError> {
        let (after, before) = (parameters.bound("after")?, parameters.bound("before")?);
        Ok(Self {
            filter: Filter::parse(&DeliveryFilter::shared(parameters))?,
            range: Range {
                from: after.unwrap_or_default(),
                below: before.unwrap_or(Uuid::max()),
            },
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
            attempted_after,
            attempted_before,
            ..
        } = filter.clone();
        let of_job = DeliveryFilter {
            event,
            ordering_key,
            status,
            error,
            pointer,
            equals,
            attempted_after,
            attempted_before,
            ..DeliveryFilter::default()
        };
        Ok(Self {
            filter: Filter::parse(&of_job)?,
            range: Range {
                from: Uuid::nil(),
                below: Uuid::max(),
            },
        })
    }

    /// The only deliveries that may match, if the filter has an ordering key and they fit into one window. A list then
    /// needs to read only their rows, however large the backlog is. The caller must not hold a connection.
    pub(crate) async fn candidates(
        &self,
        operator: &Operator,
    ) -> Result<Option<Vec<Uuid>>, ApiError> {
        if self.filter.key.is_none() {
            return Ok(None);
        }
        let (range, None) = fill_missing_keys(operator, self.range, &self.filter).await? else {
            return Ok(None);
        };

        let mut tx = operator.read().await?;
        let prefilter = self.filter.prefilter(&mut tx).await?;
        let scan = (range.scanned(), Order::NewestFirst);
        let window = lookup::window(&mut tx, &prefilter, scan, MAX_INDEXED_CANDIDATES).await?;
        let has_all = window.is_listed() && window.end.is_none();
        Ok(has_all.then(|| window.listed().to_vec()))
    }

    /// How many rows to give to [`Self::keep`] for a page of `limit`. SQL checks many at once, whereas errors and bodies
    /// are read one by one.
    pub(crate) fn rows_to_examine(&self, limit: i64) -> i64 {
        if self.filter.is_open() || self.filter.reads_contents() {
            limit
        } else {
            limit.max(MAX_INDEXED_CANDIDATES)
        }
    }

    /// Removes the rows that don't match from a page. `job` tells which job a row is about. The caller must not hold a
    /// connection, because this takes one from the same pool.
    pub(crate) async fn keep<T>(
        mut self,
        operator: &Operator,
        mut page: Page<T>,
        job: fn(&T) -> JobRef<'_>,
    ) -> Result<Page<T>, ApiError> {
        let rows = &mut page.items;
        rows.retain(|row| self.range.scanned().contains(job(row).delivery));

        if let Some(condition) = self.filter.field.take() {
            retain_by_body(operator, &condition, rows, job).await?;
        }
        if !self.filter.is_open() {
            retain_by_filter(operator, &self.filter, rows, job).await?;
        }

        Ok(page)
    }
}

/// The job that a row of a list is about.
pub(crate) struct JobRef<'a> {
    pub(crate) delivery: Uuid,
    pub(crate) handler: &'a str,
    pub(crate) event: i32,
}

/// Keeps the rows whose own event meets a condition on the body.
async fn retain_by_body<T>(
    operator: &Operator,
    condition: &BodyCondition,
    rows: &mut Vec<T>,
    job: fn(&T) -> JobRef<'_>,
) -> Result<(), ApiError> {
    let mut tx = operator.read().await?;
    let deliveries: BTreeSet<Uuid> = rows.iter().map(|row| job(row).delivery).collect();

    for id in deliveries {
        let events = condition
            .clone()
            .events_of(&mut tx, &operator.data_keys, id)
            .await?;
        rows.retain(|row| job(row).delivery != id || events.contains(&job(row).event));
    }
    Ok(())
}

/// Keeps the rows that match `filter`. It is applied separately for each handler and event index, so that a job does
/// not match because of another handler's failure, or another event of the same request.
async fn retain_by_filter<T>(
    operator: &Operator,
    filter: &Filter,
    rows: &mut Vec<T>,
    job: fn(&T) -> JobRef<'_>,
) -> Result<(), ApiError> {
    let deliveries: BTreeSet<Uuid> = rows.iter().map(|row| job(row).delivery).collect();
    let (Some(&first), Some(&last)) = (deliveries.first(), deliveries.last()) else {
        return Ok(());
    };
    let range = scan::Range {
        after: scan::just_before(first),
        last,
    };
    if filter.key.is_some() {
        filter::read_keys(operator, range).await?;
    }

    let mut groups: BTreeMap<(String, i32), Vec<Uuid>> = BTreeMap::new();
    for row in rows.iter() {
        let job = job(row);
        let group = groups.entry((job.handler.to_owned(), job.event));
        group.or_default().push(job.delivery);
    }

    let mut tx = operator.read().await?;
    let deadline = Instant::now() + filter::COUNT_TIMEOUT;
    for ((handler, event), deliveries) in groups {
        let mut window = Window::whole(range, Order::NewestFirst);
        window.keep(deliveries, None);

        let group_filter = Filter {
            handler: Some(handler.clone()),
            only_event: Some(event),
            ..filter.clone()
        };
        group_filter
            .narrow(
                &mut tx,
                &operator.data_keys,
                &mut window,
                (usize::MAX, deadline),
            )
            .await?;
        if window.end.is_some() {
            return Err(ApiError::invalid(
                "the errors of this page could not be read in 20 s: lower limit",
            ));
        }

        rows.retain(|row| {
            let job = job(row);
            let is_in_group = job.handler == handler && job.event == event;
            !is_in_group || window.listed().contains(&job.delivery)
        });
    }
    Ok(())
}
