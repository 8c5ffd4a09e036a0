//! Decides which handlers' conditions filter an event out. This module does no I/O. The conditions are evaluated before
//! the request is queued (see `Arrival::prepare`), so searching a large body delays only its own sender.
//!
//! A condition may filter out most events. So these get no job or other row: their delivery lists the subscriptions
//! that filtered them out.

use std::sync::Arc;

use hookgate_base::condition::{Filter, Miss, Subject};
use hookgate_base::headers;
use hookgate_providers::fields::Fields;
use hookgate_providers::{Provider, Request, elements};
use hookgate_store::registry::{RequestParts, Subscription};
use hookgate_store::sql::requests::deliveries::Stored;
use hookgate_store::sql::requests::request_events;

/// For each event, the subscriptions that take its type but whose condition filters it out. `array` is the pointer
/// to a batch's array, or `None` if the request is one event.
///
/// The document is parsed once, and each element of a batch once more, regardless of the number of conditions. Nothing
/// is parsed if no handler of the source has a condition. If a batch element can't be found, conditions treat all its
/// fields as missing.
pub fn filtered(
    provider: &Provider,
    read: RequestParts<'_>,
    array: Option<&str>,
    types: &[Option<&str>],
    subscriptions: &[Arc<Subscription>],
) -> Vec<Vec<i32>> {
    let conditional: Vec<_> = subscriptions
        .iter()
        .filter_map(|subscription| Some((subscription, subscription.filter.as_ref()?)))
        .collect();
    if conditional.is_empty() {
        return Vec::new();
    }

    let filters = conditional.iter().map(|(_, filter)| *filter);
    evaluate(
        provider,
        read,
        array,
        filters,
        types.iter().copied().enumerate(),
        |index, subject| {
            let kept = conditional
                .iter()
                .filter(|(subscription, _)| subscription.wants(types[index]));
            kept.filter(|(_, filter)| filter.excludes(subject))
                .map(|(subscription, _)| subscription.id)
                .collect()
        },
    )
}

/// For each pair of an event's index and a condition, the tests that the event fails now, or `None` if the condition
/// lets it through. The reasons have values of the payload, so they are found when somebody asks, and never stored.
pub fn misses(
    provider: &Provider,
    stored: &Stored,
    asked: &[(i32, &Filter)],
) -> Vec<Option<Vec<Miss>>> {
    let Stored {
        method,
        target,
        headers,
        body,
        batch,
        ..
    } = stored;
    let read = RequestParts {
        method,
        target,
        headers,
        body,
    };

    let array = request_events::nth(batch.as_ref(), 0)
        .and_then(|event| event.pointer.as_deref()?.rsplit_once('/'));
    let events = asked.iter().map(|(event, _)| {
        (
            usize::try_from(*event).unwrap_or_default(),
            type_of(stored, *event),
        )
    });
    let mut filters = asked.iter().map(|(_, filter)| *filter);
    evaluate(
        provider,
        read,
        array.map(|(array, _)| array),
        filters.clone(),
        events,
        |_, subject| filters.next()?.misses(subject, provider),
    )
}

/// The type of a stored request's event.
pub fn type_of(stored: &Stored, event: i32) -> Option<&str> {
    request_events::nth(stored.batch.as_ref(), event)
        .map_or(&stored.event_type, |event| &event.event_type)
        .as_deref()
}

/// Calls `decide` with each of `events`, an index and a type, once it has read what `filters` test in it.
fn evaluate<'f, T>(
    provider: &Provider,
    read: RequestParts<'_>,
    array: Option<&str>,
    filters: impl Iterator<Item = &'f Filter>,
    events: impl Iterator<Item = (usize, Option<&'f str>)>,
    mut decide: impl FnMut(usize, Subject<'_>) -> T,
) -> Vec<T> {
    let mut pointers: Vec<&str> = filters.flat_map(Filter::pointers).collect();
    pointers.sort_unstable();
    pointers.dedup();

    let headers = headers::decode(read.headers);
    let fields = Fields::of(&Request {
        method: read.method,
        url: read.target,
        headers: &headers,
        body: read.body,
    });
    if pointers.is_empty() {
        return events
            .map(|(index, event_type)| decide(index, Subject::literal(event_type, &fields, &[])))
            .collect();
    }

    let document = fields.document(provider);
    let texts: Vec<&[u8]> = match array {
        None => vec![&document],
        Some(array) => elements(&document, array)
            .unwrap_or_default()
            .into_iter()
            .map(str::as_bytes)
            .collect(),
    };

    let one = |(index, event_type): (usize, Option<&str>)| {
        let own = fields.with_json(texts.get(index).copied().unwrap_or_default());
        let json: Vec<_> = pointers
            .iter()
            .copied()
            .zip(own.last_values(&pointers))
            .collect();
        decide(index, Subject::literal(event_type, &fields, &json))
    };
    events.map(one).collect()
}
