//! Fills in the values of an event that can be read only from a multipart form, or only in the request's declared
//! character set. See [`View::fallback`].

use super::{Event, read_event};
use crate::Provider;
use crate::fields::form::Form;
use crate::pointers::{Pointers, Prepared};
use crate::values::ValueReader;
use crate::view::View;

/// Adds the values that `known` lacks. Those that it has are kept.
pub(super) fn fill_in(provider: &Provider, view: &View<'_>, known: Event) -> Event {
    let Some(view) = view.fallback(provider) else {
        return known;
    };
    let Prepared { pointers, records } = Pointers::for_events(provider, false);
    let reader = ValueReader::new(&view, pointers);
    let Ok(found) = read_event(provider, records, &reader, None, known.fingerprint) else {
        return known;
    };

    // The id, the dedup key and the fingerprint belong together, so they all come from the same event.
    let identified = match (&known.delivery_id, &found.delivery_id) {
        (None, Some(_)) => {
            let without_boundary = view
                .form
                .and_then(Form::fingerprint)
                .filter(|_| !view.is_multipart_field);
            Event {
                fingerprint: without_boundary.unwrap_or(known.fingerprint),
                ..found.clone()
            }
        }
        _ => known.clone(),
    };
    Event {
        type_contradicted: known.type_contradicted || found.type_contradicted,
        event_type: known.event_type.or(found.event_type),
        ordering_key: known.ordering_key.or(found.ordering_key),
        version: known.version.or(found.version),
        object: known.object.or(found.object),
        record: known.record.or(found.record),
        awaits_response: known.awaits_response || found.awaits_response,
        ..identified
    }
}
