//! Checks over the whole catalogue that the samples have the fields that their provider declares.

use hookgate_providers::{
    ALL, Event, Headers, Locate, Provider, Request, Sample, document, element,
};

use crate::signed::{ID, NOW};

/// The samples that lack a declared field, because the provider's own events of that type lack it too.
const ABSENT_IN_REAL_EVENTS: &[(&str, &str, &str)] = &[
    ("bitbucket-cloud", "repo:push", "id"),
    ("bitbucket-cloud", "repo:push", "version"),
    ("discord", "2", "version"),
    ("gitlab", "push", "version"),
    ("greenhouse", "hire_candidate", "version"),
    ("meta", "feed", "id"),
    ("shopify", "customers/data_request", "ordering key"),
    ("shopify", "customers/redact", "ordering key"),
    ("shopify", "shop/redact", "ordering key"),
    ("slack", "block_actions", "version"),
    ("slack", "/deploy", "version"),
    ("supabase", "UPDATE", "version"),
    ("telegram", "callback_query", "version"),
    ("typeform", "form_response_partial", "version"),
    ("veriff", "submitted", "id"),
    ("veriff", "submitted", "version"),
];

/// These samples lack the tokens or hashes that only signing adds, and which contain declared fields.
const INCOMPLETE_UNTIL_SIGNED: &[&str] = &["app-store", "dialpad", "dropbox-sign"];

fn providers_with_complete_samples() -> impl Iterator<Item = &'static Provider> {
    ALL.iter()
        .copied()
        .filter(|provider| !INCOMPLETE_UNTIL_SIGNED.contains(&provider.name))
}

/// The sample's events at the time `now`.
pub(crate) fn sample_events(provider: &Provider, sample: &Sample, now: i64) -> Vec<Event> {
    let (headers, body) = sample.render(ID, now);
    claimed_events(provider, &headers, &body)
}

/// The events of a request, whose signature is not checked.
pub(crate) fn claimed_events(provider: &Provider, headers: &Headers, body: &[u8]) -> Vec<Event> {
    provider.claimed_events(&Request {
        method: "POST",
        url: "/",
        headers,
        body,
    })
}

fn missing_fields(provider: &Provider, event: &Event) -> Vec<&'static str> {
    // Signing adds these ids, and the conformance test checks them.
    let id_is_added = provider
        .delivery_id
        .iter()
        .any(|at| matches!(at, Locate::Header(_) | Locate::Family(_)));
    let object_version = event.object.as_ref().and_then(|object| object.version);

    [
        (
            "id",
            provider.delivery_id,
            id_is_added || event.delivery_id.is_some(),
        ),
        ("type", provider.event_type, event.event_type.is_some()),
        (
            "ordering key",
            provider.ordering_key,
            event.ordering_key.is_some(),
        ),
        (
            "version",
            provider.version,
            event.version.or(object_version).is_some(),
        ),
    ]
    .into_iter()
    .filter(|(_, locations, is_found)| !locations.is_empty() && !is_found)
    .map(|(field, ..)| field)
    .collect()
}

#[test]
fn every_sample_has_the_declared_id_type_ordering_key_and_version() {
    let mut missing = Vec::new();
    for provider in providers_with_complete_samples() {
        for sample in provider.samples {
            let events = sample_events(provider, sample, NOW);
            for field in missing_fields(provider, &events[0]) {
                missing.push((provider.name, sample.event, field));
            }
        }
    }

    assert_eq!(missing, ABSENT_IN_REAL_EVENTS);
}

fn sample_has(provider: &Provider, sample: &Sample, pointer: &str) -> bool {
    let (headers, body) = sample.render(ID, NOW);
    let request = Request {
        method: "POST",
        url: "/",
        headers: &headers,
        body: &body,
    };
    let event = provider.claimed_events(&request).remove(0);
    let pointer = event.pointer.unwrap_or_default() + pointer;
    element(&document(provider, &request), &pointer).is_some()
}

#[test]
fn every_volatile_field_is_in_a_sample() {
    let mut missing = Vec::new();
    for provider in providers_with_complete_samples() {
        for pointer in provider.volatile {
            if !provider
                .samples
                .iter()
                .any(|sample| sample_has(provider, sample, pointer))
            {
                missing.push((provider.name, *pointer));
            }
        }
    }

    // Only version 1 of Pipedrive has this field, and the samples are of version 2.
    assert_eq!(missing, [("pipedrive", "/retry")]);
}
