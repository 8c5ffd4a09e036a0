//! Extracts events from a request. Most requests contain one event, but a batch contains several.

mod batch;
mod fallback;

use crate::identity::{self, FormerKey, Identity};
use crate::object::{Object, is_compound};
use crate::pointers::{Pointers, Prepared};
use crate::record::{Record, RecordReader};
use crate::values::{ValueReader, Values};
use crate::view::View;
use crate::{Locate, Provider, Reject, Repeated, Scheme, fingerprint, version};
pub(crate) use batch::elements_of;
use batch::{Batch, Element};

/// The maximum number of events in one request. The gateway writes database rows for every event before it responds, so
/// the limit bounds the work for one request.
pub const MAX_EVENTS: usize = 25_000;

/// The metadata of an event in a verified request.
///
/// Strings are exactly as the sender wrote them and may contain any character, including NUL. A missing value is
/// `None`, and never causes an authentic request to be refused.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event {
    /// The event's position in its batch, or 0 if the request is not a batch.
    pub index: usize,
    /// The location of the event in the JSON document, as a JSON pointer such as `/events/3`. `None` if the request is
    /// one event.
    pub pointer: Option<String>,
    /// The id that the provider assigned to the event. It stays the same across retries.
    pub delivery_id: Option<String>,
    /// The key for detecting duplicates within a source, or `None` if duplicates can't be detected. The key is the
    /// delivery id, prefixed with the values of the provider's `dedup_scope`, if any. If several events may share an id
    /// ([`crate::IdNames::Object`]), duplicates must also have the same fingerprint.
    pub dedup_key: Option<String>,
    /// The key under which earlier versions of this crate knew the event, if that was only the id of its object.
    pub former_key: Option<Box<FormerKey>>,
    /// The event type.
    pub event_type: Option<String>,
    /// Whether the event type came from an unsigned header, and the signed body looks like an event of another type. If
    /// so, somebody may have changed the header.
    pub type_contradicted: bool,
    /// The provider's usual key for the event. It names the event's record, or something wider such as a repository.
    pub ordering_key: Option<String>,
    /// The version of the object that the event is about, which increases with each change. It is an integer from the
    /// provider, or a timestamp in microseconds.
    /// Use [`Object::version`] to compare events: this one may be a parent's, or differ in unit between event types.
    pub version: Option<i64>,
    /// The object whose state the event reports. An event without one never replaces another, and is never replaced.
    pub object: Option<Box<Object>>,
    /// The record that the event is about. The events of one record must run in order.
    pub record: Option<Record>,
    /// Whether the sender uses the content of the response to this event, as Slack does for a slash command.
    pub awaits_response: bool,
    /// Whether the event reports several objects, as a WhatsApp entry with several statuses does. No event replaces it.
    pub is_compound: bool,
    /// The SHA-256 hash of the event's content, excluding fields that change between the provider's retries.
    pub fingerprint: [u8; 32],
}

/// Returns the events of an authentic request: one, unless the provider sends batches.
pub(crate) fn events(provider: &Provider, view: &View<'_>) -> Result<Vec<Event>, Reject> {
    let batch = batch::split(provider, view)?;
    let Prepared { pointers, records } = Pointers::for_events(provider, batch.is_some());
    let reader = ValueReader::new(view, pointers);

    let Some(Batch { array, elements }) = batch else {
        let fingerprint = request_fingerprint(provider, view);
        let event = read_event(provider, records, &reader, None, fingerprint)?;
        return Ok(vec![fallback::fill_in(provider, view, event)]);
    };

    let mut events = Vec::with_capacity(elements.len());
    for (index, text) in elements.into_iter().enumerate() {
        let fingerprint = fingerprint::compute(text.as_bytes(), provider.volatile);
        let element = Element { index, array, text };
        events.push(read_event(
            provider,
            records,
            &reader,
            Some(element),
            fingerprint,
        )?);
    }
    Ok(events)
}

/// Computes the fingerprint of a request that is one event.
fn request_fingerprint(provider: &Provider, view: &View<'_>) -> [u8; 32] {
    // What surrounds the document in these bodies can change between retries.
    let is_wrapped = view.is_multipart_field || matches!(provider.scheme, Scheme::AppStore);

    if is_wrapped {
        fingerprint::compute(&view.document, provider.volatile)
    } else if view.is_form {
        fingerprint::compute(view.request.body, &[])
    } else {
        fingerprint::compute(view.request.body, provider.volatile)
    }
}

/// See [`Provider::events_at`].
pub(crate) fn events_at(
    provider: &Provider,
    view: &View<'_>,
    pointers: &[Option<&str>],
) -> Vec<Option<Event>> {
    let is_batch = pointers.iter().any(Option::is_some);
    let prepared = Pointers::for_events(provider, is_batch);
    let reader = ValueReader::new(view, &prepared.pointers);

    let event_of = |text| {
        let element = Option::map(text, |text| Element {
            index: 0,
            array: "",
            text,
        });
        let event = read_event(provider, &prepared.records, &reader, element, [0; 32]).ok()?;
        Some(match element {
            Some(_) => event,
            None => fallback::fill_in(provider, view, event),
        })
    };
    elements_of(view, pointers)
        .into_iter()
        .map(event_of)
        .collect()
}

/// Reads the metadata of one event: an element of a batch, or else the whole request.
fn read_event<'v>(
    provider: &Provider,
    records: &RecordReader,
    reader: &ValueReader<'v, '_>,
    element: Option<Element<'v>>,
    fingerprint: [u8; 32],
) -> Result<Event, Repeated> {
    let values = reader.values(element.map(|element| element.text));
    let Identity {
        delivery_id,
        dedup_key,
        former_key,
    } = identity::extract(provider, &values)?;
    let event_type = values.first(provider.event_type)?;
    let type_contradicted = match &event_type {
        Some(event_type) => contradicts(provider, &values, event_type)?,
        None => false,
    };

    let event = Event {
        index: element.map_or(0, |element| element.index),
        pointer: element.map(|Element { index, array, .. }| format!("{array}/{index}")),
        dedup_key,
        former_key,
        delivery_id,
        event_type,
        type_contradicted,
        ordering_key: values.first(provider.ordering_key)?,
        version: first_version(&values, provider.version)?,
        object: None,
        record: None,
        awaits_response: false,
        is_compound: element.is_some_and(|element| is_compound(provider, element.text)),
        fingerprint,
    };
    Ok(records.add_object_and_record(event, &values))
}

/// Returns whether fields in the body indicate an event type other than `event_type`.
fn contradicts(
    provider: &Provider,
    values: &Values<'_>,
    event_type: &str,
) -> Result<bool, Repeated> {
    for sign in provider.type_signs {
        let is_in_body = values
            .text(&sign.at)?
            .is_some_and(|text| text.starts_with(sign.begins));
        if is_in_body && !sign.types.iter().any(|begin| event_type.starts_with(begin)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the version at the first of these locations that has a valid one.
pub(crate) fn first_version(
    values: &Values<'_>,
    locators: &[Locate],
) -> Result<Option<i64>, Repeated> {
    for locate in locators {
        let parse = |text: String| version::parse(&text, values.is_number(locate));
        if let Some(version) = values.text(locate)?.and_then(parse) {
            return Ok(Some(version));
        }
    }
    Ok(None)
}
