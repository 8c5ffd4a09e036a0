//! Webhooks that never arrive, and their repair.

use serde_json::{Value, json};

use super::{Values, deploying, pick, sending};
use crate::completeness::{self, could_be_erased, missing};
use crate::fault::{Checked, Rule, eventually};
use crate::world::World;

/// An event happens, and its webhook does not arrive.
pub(super) fn lose(world: &mut World, values: Values) -> Checked {
    let number = sending::shop_event(world, values);
    world.events[number].sent_to = world.gateway.file.shop;
    world.recorded_by = world.events[number].happened_at.timestamp_millis();
    world.lost.push(number);
    Ok(())
}

/// A lost webhook arrives after all, before or after its repair.
pub(super) fn late(world: &mut World, values: Values) -> Checked {
    let Some(event) = pick(&world.lost, values[0]) else {
        return Ok(());
    };
    world.note(if world.ledger.recorded.contains_key(&event) {
        "came after its repair"
    } else {
        "came late"
    });
    sending::deliver(world, &[event])
}

/// Plans a repair, and runs it. The plan, the result and the ledger must agree on what is missing. The database may be
/// away when resent webhooks arrive, and the gateway may then crash.
pub(super) fn repair(world: &mut World, values: Values) -> Checked {
    if world.gateway.file.repair().is_none() {
        return Ok(());
    }
    let is_disturbed = values[1] != "calm" && world.gateway.file.repair() == Some("resend");
    if is_disturbed {
        // The second process may fetch. And after a crash it would be open which file routes what was buffered.
        world.stop_second()?;
        deploying::insist(world, &[])?;
        world.settle()?;
    }
    let owed = missing(world);
    let is_steady = owed
        .iter()
        .all(|event| !could_be_erased(world, event.number));
    let owed: Vec<Value> = owed
        .iter()
        .map(|event| format!("evt_{}", event.number).into())
        .collect();

    let (plan, recorded) = (ask(world, values[0], true)?, world.ledger.recorded.len());
    let planned = found(world, &plan, false)?;
    Rule::Plan.forbid(
        world.ledger.recorded.len() != recorded,
        "a plan recovers events",
        &plan,
    )?;
    let started = ask(world, values[0], false)?;
    if is_disturbed && is_steady && !planned.is_empty() {
        resend_in_outage(world, values[1] == "crash")?;
    }
    let repaired = found(world, &started, is_disturbed)?;

    let done = world.gateway.get(&format!("repairs/{started}"));
    let about = format!("{owed:?} were missing; plan {planned:?}; repair {repaired:?}: {done}");
    Rule::Plan.forbid(
        is_steady && planned != owed,
        "a plan does not list the missing events",
        &about,
    )?;
    let differs =
        repaired != owed || done.json["recovered"] != owed.len() || !missing(world).is_empty();
    Rule::Plan.forbid(
        is_steady && differs,
        "a repair differs from its plan",
        &about,
    )?;
    world.note(if owed.is_empty() {
        "found nothing missing"
    } else {
        "repaired on command"
    });
    Ok(())
}

/// Returns the number of a new repair.
fn ask(world: &World, since: &str, plan: bool) -> Checked<Value> {
    let request = json!({"since": (since != "cursor").then_some(since), "plan": plan});
    let queued = world.gateway.post(
        &format!("sources/{}/repair", world.gateway.file.shop),
        &request,
    );
    Rule::Said.forbid(!queued.is_2xx(), "a repair is refused", &queued)?;
    Ok(queued.json["id"].clone())
}

/// Waits for the end of a repair, and returns the ids that it found missing. In an outage the command may fail, and
/// what it has found is still recovered.
fn found(world: &mut World, repair: &Value, may_fail: bool) -> Checked<Vec<Value>> {
    world.await_rest()?;
    let ended = world.gateway.get(&format!("repairs/{repair}"));
    Rule::Plan.forbid(
        !may_fail && ended.json["state"] != "done",
        "a repair fails",
        ended,
    )?;
    let events = world
        .gateway
        .get(&format!("repairs/{repair}/events?limit=200"));
    Ok(events
        .items()
        .iter()
        .filter(|event| event["state"] != "in_doubt")
        .map(|event| event["event_id"].clone())
        .collect())
}

fn resend_in_outage(world: &mut World, crashes: bool) -> Checked {
    let provider = world.provider.as_ref().unwrap();
    provider.open(completeness::listed(world));
    eventually(world.patience, || {
        Rule::Reached.forbid(
            !provider.has_resends(),
            "no resend is asked for",
            world.gateway.last_words(),
        )
    })?;
    provider.close();
    world.database.cut();
    if completeness::resend(world)
        .iter()
        .any(|answer| answer["status"] == "spooled")
    {
        world.note("resent into the intake log");
    }
    if crashes {
        world.listener = None;
        world.gateway.kill();
    }
    world.database.reconnect();
    world.database.outwait_repairing();
    if crashes { world.start() } else { Ok(()) }
}

/// Turns repair on, runs it, and accepts the gaps. No event may be missing afterwards.
pub(super) fn mend(world: &mut World) -> Checked {
    if world.provider.is_none() {
        return Ok(());
    }
    if world.gateway.file.repair().is_none() {
        deploying::method(world, &["auto", "raised"])?;
    }
    world.settle()?;
    if !missing(world).is_empty() {
        repair(world, &["cursor", "calm"])?;
    }
    world.gateway.post(
        &format!("sources/{}/gaps/dismiss", world.gateway.file.shop),
        &json!({}),
    );
    Ok(())
}
