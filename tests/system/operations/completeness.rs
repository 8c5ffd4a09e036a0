//! Lets repair run while the test waits for the gateways to become idle, and adds the recovered events to the ledger.

use chrono::{DateTime, TimeDelta, Utc};
use serde_json::Value;

use crate::fault::{Checked, Rule};
use crate::gateway::Gateway;
use crate::ledger::{Event, Place, Request};
use crate::provider::{LISTED_DAYS, NAMES};
use crate::wire::{self, SECRET};
use crate::world::World;

/// The provider's events, which age with the database.
pub(crate) fn listed(world: &World) -> Vec<Event> {
    let aged = |event: &Event| {
        let age = TimeDelta::hours(world.ledger.hours_since(event.number) as i64);
        Event {
            happened_at: event.happened_at - age,
            ..event.clone()
        }
    };
    world
        .events
        .iter()
        .filter(|event| event.is_listed && !event.sent_to.is_empty())
        .map(aged)
        .collect()
}

/// Says why repair must not bring an event.
fn obstacle(world: &World, event: usize) -> Option<&'static str> {
    let ledger = &world.ledger;
    if ledger
        .requests_with(event)
        .any(|request| request.place == Place::Erased)
    {
        Some("an erased event is brought back")
    } else if ledger.recorded.contains_key(&event) {
        Some("an event is recorded twice")
    } else if ledger
        .first_events
        .get(world.events[event].sent_to)
        .is_none_or(|first| event < *first)
    {
        Some("an event from before its source is brought")
    } else if ledger.hours_since(event) >= LISTED_DAYS * 24 {
        Some("an event is brought from beyond the provider's list")
    } else {
        None
    }
}

/// The events that repair owes the first gateway's source, oldest first.
pub(crate) fn missing(world: &World) -> Vec<Event> {
    let mut events = listed(world);
    events.retain(|event| {
        event.sent_to == world.gateway.file.shop && obstacle(world, event.number).is_none()
    });
    events
}

/// Whether the second search of an erasure may take an event out of the quarantine at any moment.
pub(crate) fn could_be_erased(world: &World, event: usize) -> bool {
    world
        .ledger
        .requests_with(event)
        .any(|request| request.is_wanted_erased)
}

/// Sends the webhooks that repair has asked for, and returns the answers.
pub(crate) fn resend(world: &mut World) -> Vec<Value> {
    let events = world
        .provider
        .as_mut()
        .map(|provider| provider.take_resends())
        .unwrap_or_default();
    let send = |number: usize| {
        let event = &world.events[number];
        let gateway = world
            .gateways()
            .find(|gateway| !gateway.file.is_bare && gateway.file.shop == event.sent_to)?;
        Some(gateway.send(&wire::request(&[event], SECRET)).json)
    };
    events.into_iter().filter_map(send).collect()
}

/// Opens the provider's API, and passes once repair has nothing left to do.
pub(crate) fn is_at_rest(world: &mut World) -> Checked {
    let Some(provider) = &world.provider else {
        return Ok(());
    };
    provider.open(listed(world));
    let busy = |detail: String| Rule::Reached.broken("a repair does not end", detail);
    let repairing = |gateway: &&Gateway| gateway.file.repair().is_some();
    let names: Vec<&str> = world
        .gateways()
        .filter(repairing)
        .map(|gateway| gateway.file.shop)
        .collect();
    let under_way = world
        .database
        .repairs_under_way(&names)
        .map_err(|error| busy(error.to_string()))?;
    let resent = resend(world);
    if !under_way.is_empty() || !resent.is_empty() {
        return Err(busy(format!("{under_way:?}")));
    }
    for name in NAMES {
        enter_recovered(world, name)?;
    }
    is_complete_as_said(world)
}

/// Each delivery that no sender was told of must be of an event that was missing.
fn enter_recovered(world: &mut World, name: &str) -> Checked {
    if !world.ledger.first_events.contains_key(name) {
        return Ok(());
    }
    let deliveries = world
        .gateway
        .get(&format!("deliveries?source={name}&limit=200"));
    Rule::Said.forbid(
        !deliveries.is_2xx(),
        "deliveries can't be listed",
        &deliveries,
    )?;
    for delivery in deliveries.items() {
        let text = |field: &str| delivery[field].as_str().unwrap_or_default();
        if world
            .ledger
            .requests
            .iter()
            .any(|request| request.id.to_string() == text("id"))
        {
            continue;
        }
        let event: usize = text("provider_id")
            .trim_start_matches("evt_")
            .parse()
            .expect("an event's id");
        if let Some(what) = obstacle(world, event) {
            return Err(Rule::Said.broken(what, delivery));
        }
        let is_fetched = delivery["fetched"] == true;
        let was_resent = world
            .provider
            .as_ref()
            .is_some_and(|provider| provider.resent.contains(&event));
        Rule::Said.forbid(
            !is_fetched && !was_resent,
            "a fetched event is not marked as such",
            delivery,
        )?;
        let (id, sent_at) = (text("id").parse().unwrap(), world.events[event].happened_at);
        world.ledger.requests.push(Request {
            id,
            events: vec![event],
            sent_at,
            is_late: true,
            ..Request::default()
        });
        world
            .ledger
            .record(world.ledger.requests.len() - 1, &world.events);
        world.note(if is_fetched { "fetched" } else { "resent" });
    }
    Ok(())
}

/// The source is complete up to its last start, and lacks no event up to the time that it shows.
fn is_complete_as_said(world: &World) -> Checked {
    if world.gateway.file.repair().is_none() {
        return Ok(());
    }
    let shown = world
        .gateway
        .get(&format!("completeness?source={}", world.gateway.file.shop));
    let state = &shown.json["items"][0];
    // What the source lacked under its other name is left to a person.
    if let Some(gap) = state["gaps"]
        .as_array()
        .into_iter()
        .flatten()
        .find(|gap| gap["in_doubt"] == true)
    {
        let other = NAMES
            .into_iter()
            .find(|name| *name != world.gateway.file.shop)
            .unwrap();
        let is_of_other = gap["reason"]
            .as_str()
            .is_some_and(|reason| reason.contains(&format!("endpoint {other}")));
        Rule::Said.forbid(
            !is_of_other,
            "events of an unedited webhook are in doubt",
            &shown,
        )?;
        let path = format!("sources/{}/gaps/dismiss", world.gateway.file.shop);
        let dismissed = world
            .gateway
            .post(&path, &serde_json::json!({"gap": gap["id"]}));
        Rule::Said.forbid(!dismissed.is_2xx(), "a gap can't be dismissed", &dismissed)?;
        return is_complete_as_said(world);
    }
    let up_to: DateTime<Utc> = state["complete_up_to"]
        .as_str()
        .and_then(|time| time.parse().ok())
        .unwrap_or_default();
    Rule::Reached.forbid(
        up_to < world.compared_by,
        "a source is not compared after its start",
        &shown,
    )?;
    let is_passed =
        |event: &&Event| event.happened_at <= up_to && !could_be_erased(world, event.number);
    let passed: Vec<usize> = missing(world)
        .iter()
        .filter(is_passed)
        .map(|event| event.number)
        .collect();
    Rule::Said.forbid(
        !passed.is_empty(),
        "a source that lacks events is complete",
        format!("{passed:?}: {shown}"),
    )?;
    let has_gap = state["gaps"]
        .as_array()
        .is_some_and(|gaps| !gaps.is_empty());
    let is_young = world.hours_passed < LISTED_DAYS * 24;
    Rule::Said.forbid(
        has_gap && is_young,
        "a gap is reported while the provider lists every event",
        &shown,
    )
}
