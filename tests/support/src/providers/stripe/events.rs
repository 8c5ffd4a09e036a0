//! Renders and lists the fake Stripe's snapshot and thin events.

use chrono::{DateTime, TimeDelta, Utc};
use serde_json::{Value, json};

use super::{Answer, VERSION, acting_as, invalid, is_v2, page, rfc3339, values};
use crate::providers::{ApiRequest, Event, World};

pub(super) fn is_thin(event: &Event) -> bool {
    event.event_type.starts_with("v1.") || event.event_type.starts_with("v2.")
}

pub(super) fn account(event: &Event) -> Option<&str> {
    event.extra["account"].as_str()
}

/// What the webhook and the API's form of an event have in common.
pub(super) fn rendered(event: &Event, version: &str) -> Value {
    let mut body = invoice_event(event, version);
    for (name, value) in event.extra["fields"].as_object().into_iter().flatten() {
        body[name] = value.clone();
    }
    body
}

fn invoice_event(event: &Event, version: &str) -> Value {
    let object = format!("in_{}", event.object);
    if is_thin(event) {
        return json!({
            "id": event.id, "object": "v2.core.event", "type": event.event_type, "created": rfc3339(event.at),
            "livemode": false, "context": null, "reason": null,
            "related_object": { "id": object, "type": "invoice", "url": format!("/v1/invoices/{object}") },
        });
    }
    json!({
        "id": event.id, "object": "event", "type": event.event_type, "created": event.at.timestamp(),
        "api_version": version, "livemode": false, "pending_webhooks": 1,
        "request": { "id": null, "idempotency_key": null },
        "data": { "object": { "id": object, "object": "invoice", "amount_paid": 9_007_199_254_740_993_u64 } },
    })
}

pub(super) fn listed(event: &Event) -> Value {
    let mut body = rendered(event, VERSION);
    if is_thin(event) {
        body["changes"] = json!({ "before": { "status": "open" }, "after": { "status": "paid" } });
        body["data"] = json!({});
    } else {
        body["pending_webhooks"] = u8::from(!event.is_delivered()).into();
    }
    body
}

/// The events that this request can see, newest first.
pub(super) fn visible<'a>(world: &'a World, asked: &ApiRequest) -> Vec<&'a Event> {
    let (oldest, owner, wants_thin) = (
        Utc::now() - TimeDelta::days(30),
        acting_as(asked),
        is_v2(asked),
    );
    let mut events = world.listed();
    events.retain(|event| {
        event.at > oldest && account(event) == owner && is_thin(event) == wants_thin
    });
    events
}

pub(super) fn events(world: &World, asked: &ApiRequest) -> Answer {
    let mut events = visible(world, asked);
    let time = |at: DateTime<Utc>| {
        if is_v2(asked) {
            at.timestamp_millis()
        } else {
            at.timestamp()
        }
    };
    for (name, value) in asked
        .query
        .iter()
        .filter(|(name, _)| name.starts_with("created"))
    {
        let bound = if is_v2(asked) {
            value.parse().ok().map(time)
        } else {
            value.parse().ok()
        };
        let bound: i64 = bound.ok_or_else(|| invalid(name))?;
        let range = match name.as_str() {
            "created[gte]" => bound..=i64::MAX,
            "created[gt]" => bound + 1..=i64::MAX,
            "created[lte]" => 0..=bound,
            "created[lt]" => 0..=bound - 1,
            _ => return Err(invalid(name)),
        };
        events.retain(|event| range.contains(&time(event.at)));
    }
    let types = values(&asked.query, "types");
    if types.len() > 20 {
        return Err(invalid("types"));
    }
    events.retain(|event| types.is_empty() || types.contains(&event.event_type.as_str()));
    if let Some(wanted) = asked.param("delivery_success") {
        events.retain(|event| (wanted == "true") == (!event.for_hook || event.is_delivered()));
    }
    page(
        world,
        asked,
        &["created", "types", "delivery_success"],
        &events,
        |event| event.id.clone(),
        |event| listed(event),
    )
}
