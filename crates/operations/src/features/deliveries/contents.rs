//! Searches deliveries by a value in their JSON body or by operation id. Bodies are read in batches of limited size,
//! and each page has a time limit.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hookgate_base::headers;
use hookgate_config::OUTBOX;
use hookgate_providers::{Provider, Request, document, element, elements, find};
use hookgate_store::sql::deliveries::{self, Stored};
use hookgate_store::sql::search::lookup;
use hookgate_store::sql::search::scan::Order;
use uuid::Uuid;

use super::api::DeliverySummary;
use super::sql::{self, Filter};
use super::{EXAMINED, Range};
use crate::api::{ApiError, Operator, Page, Parameters, cursor};

/// The time limit for one page. When it expires, the matches so far are returned and the next page resumes the search.
const TIME: Duration = Duration::from_secs(2);
/// The most deliveries whose bodies are read at once.
const BATCH: i64 = 200;
/// The most bytes of bodies that are read at once. A larger body is read alone.
const BYTES: i64 = 8 << 20;

/// A search condition on a delivery's JSON body: a pointer and, optionally, the value that it must have.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct BodyCondition {
    pointer: String,
    /// If this is `None`, any value matches.
    equals: Option<String>,
}

impl BodyCondition {
    /// Parses the query parameters `pointer` and `equals`. The query must also have a start time (`after`). Without
    /// one, the search would read every stored body.
    pub(super) fn of(parameters: &Parameters) -> Result<Option<Self>, ApiError> {
        let invalid = |text: &str| Err(ApiError::invalid(text));
        let equals = parameters.get("equals").map(str::to_owned);
        match parameters.get("pointer") {
            None if equals.is_some() => {
                invalid("equals needs the location of the value: add pointer, such as pointer=/data/object/id")
            }
            None => Ok(None),
            Some(pointer) if !pointer.starts_with('/') => {
                invalid("pointer must be a JSON pointer (RFC 6901), such as /data/object/id")
            }
            Some(_) if parameters.get("id").is_some() => {
                invalid("id can't be combined with pointer: leave pointer out")
            }
            Some(_) if parameters.get("after").is_none() => invalid(
                "a search with pointer reads every body in its time range: set the start time with after, such as \
                 after=2026-01-31T12:00:00Z",
            ),
            Some(pointer) => Ok(Some(Self { pointer: pointer.to_owned(), equals })),
        }
    }

    /// Whether any event of the delivery meets the condition. If the body holds several events, the pointer is
    /// relative to each event.
    pub(super) fn is_in(&self, stored: &Stored) -> bool {
        let headers = headers::decode(&stored.headers);
        let provider = find(&stored.provider).unwrap_or(&Provider::DEFAULT);
        let request = Request { method: &stored.method, url: &stored.target, headers: &headers, body: &stored.body };
        let document = document(provider, &request);
        let first = stored.batch.as_ref().and_then(|batch| batch.first()?.pointer.as_deref());
        match first.and_then(|pointer| pointer.rsplit_once('/')) {
            None => self.is_at(&document),
            Some((array, _)) => {
                elements(&document, array).into_iter().flatten().any(|element| self.is_at(element.as_bytes()))
            }
        }
    }

    /// Whether `json` meets the condition at the pointer. Strings are compared unquoted, other values as JSON text.
    fn is_at(&self, json: &[u8]) -> bool {
        let Some(value) = element(json, &self.pointer) else { return false };
        let text = || serde_json::from_str::<String>(value).ok();
        self.equals.as_ref().is_none_or(|equals| value == equals || text().as_ref() == Some(equals))
    }
}

/// Whether `operation` is the operation id that the delivery's handlers receive. Keep this logic consistent with
/// `Delivery::operation`.
pub(super) fn belongs_to(stored: &Stored, operation: &str) -> bool {
    if stored.source == OUTBOX {
        headers::decode(&stored.headers).single(headers::OPERATION).ok().flatten() == Some(operation.as_bytes())
    } else if find(&stored.provider).is_some_and(Provider::takes_commands) {
        stored.provider_id.as_deref() == Some(operation)
    } else {
        stored.id.to_string() == operation
    }
}

/// Returns the newest `limit` matches in the range, or fewer if the time limit expires first.
pub(super) async fn page(
    operator: &Operator,
    mut range: Range,
    filter: &Filter,
    condition: impl Fn(&Stored) -> bool + Send + Sync + 'static,
    limit: i64,
) -> Result<Page<DeliverySummary>, ApiError> {
    let began = Instant::now();
    let condition = Arc::new(condition);
    let mut found = Vec::new();
    let until = |id: Uuid| Some(cursor::of_delivery(id));
    loop {
        let mut reading = operator.read().await?;
        let lead = filter.lead(&mut reading).await?;
        let window = lookup::window(&mut reading, &lead, (range.scanned(), Order::NewestFirst), EXAMINED).await?;
        let candidates = sql::list(&mut reading, &operator.data_keys, &window, filter, BATCH).await?;
        let more = candidates.len() as i64 == BATCH;
        for batch in batches(candidates) {
            let ids: Vec<Uuid> = batch.iter().map(|summary| summary.id).collect();
            let stored = deliveries::load_many(&mut reading, &operator.data_keys, &ids).await?;
            let condition = Arc::clone(&condition);
            // The stored size says nothing of the work on a compressed body, so the time is checked after each.
            let matching = move || {
                let mut matches = Vec::with_capacity(ids.len());
                for id in ids {
                    let stored = stored.iter().find(|stored| stored.id == id);
                    matches.push(stored.is_some_and(|stored| condition(stored)));
                    let is_packed = |stored: &Stored| {
                        hookgate_base::unpack::Packed::of_stored(&stored.headers, &stored.body).is_some()
                    };
                    if began.elapsed() >= TIME && stored.is_some_and(is_packed) {
                        break;
                    }
                }
                matches
            };
            // Use a blocking thread, because parsing megabytes of JSON would delay other requests on this runtime
            // thread.
            let matches =
                tokio::task::spawn_blocking(matching).await.map_err(|error| sqlx::Error::Decode(error.into()))?;
            for (summary, is_match) in batch.into_iter().zip(matches) {
                range.below = summary.id;
                if is_match {
                    found.push(summary);
                }
                if found.len() as i64 == limit {
                    return Ok(Page { items: found, next: until(range.below) });
                }
            }
            if began.elapsed() >= TIME {
                return Ok(Page { items: found, next: until(range.below) });
            }
        }
        match window.end {
            _ if more => {}
            None => return Ok(Page { items: found, next: None }),
            Some(end) => range.below = end,
        }
        if began.elapsed() >= TIME {
            return Ok(Page { items: found, next: until(range.below) });
        }
    }
}

/// Splits the deliveries into batches whose bodies fit into memory.
fn batches(candidates: Vec<DeliverySummary>) -> Vec<Vec<DeliverySummary>> {
    let mut batches = Vec::<Vec<DeliverySummary>>::new();
    let mut bytes = 0;
    for summary in candidates {
        bytes += i64::from(summary.body_size);
        match batches.last_mut() {
            Some(last) if bytes <= BYTES => last.push(summary),
            _ => {
                bytes = summary.body_size.into();
                batches.push(vec![summary]);
            }
        }
    }
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_compared_as_people_write_it() {
        let json = br#"{"a": {"id": "cus_1", "n": 5, "b": true, "z": null, "t": "5"}}"#;
        let is = |pointer: &str, equals: Option<&str>| {
            BodyCondition { pointer: pointer.to_owned(), equals: equals.map(str::to_owned) }.is_at(json)
        };
        assert!(
            is("/a/id", Some("cus_1")) && is("/a/n", Some("5")) && is("/a/t", Some("5")) && is("/a/b", Some("true"))
        );
        assert!(is("/a/z", None) && is("/a/z", Some("null")) && is("/a", None));
        assert!(!is("/a/id", Some("cus_2")) && !is("/a/x", None) && !is("/a/id", Some("cus")));
    }
}
