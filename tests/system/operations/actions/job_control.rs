//! Replays, pauses and approvals.

use serde_json::{Value, json};

use super::{Values, pick};
use crate::fault::{Checked, Rule, eventually};
use crate::ledger::{Place, tenant_in};
use crate::world::World;

/// A replay may give a request's events to the handlers that subscribe now. Only `force` repeats an effect, and nothing
/// repeats an uncertain one: the operator was not shown it.
fn allow(world: &mut World, index: usize, force: bool) {
    let ledger = &mut world.ledger;
    for event in ledger
        .recorded
        .iter()
        .filter(|(_, of)| **of == index)
        .map(|(event, _)| *event)
    {
        for handler in world.events[event].handlers(&ledger.in_force) {
            ledger.work.entry((event, handler)).or_default();
        }
        for (_, work) in ledger
            .work
            .iter_mut()
            .filter(|((of, _), _)| force && *of == event)
        {
            work.is_forced = true;
            work.repeats += u32::from(work.effects > 0 && !work.is_uncertain);
        }
    }
}

pub(super) fn replay(world: &mut World, values: Values) -> Checked {
    let requests = [Place::Erased, Place::Stored]
        .map(|place| world.ledger.indexes(place))
        .concat();
    let Some(index) = pick(&requests, values[0]) else {
        return Ok(());
    };
    let (id, force) = (
        world.ledger.requests[index].id.to_string(),
        values[1] == "force",
    );
    let flags: &[&str] = if force { &["--force"] } else { &[] };
    if world
        .gateway
        .cli(&[&["replay", id.as_str()], flags].concat())
        .code
        == 0
    {
        allow(world, index, force);
        world.note("replayed");
    }
    Ok(())
}

/// Replays each delivery that a handler still lacks.
pub(super) fn replay_missing(world: &mut World) -> Checked {
    world.settle()?;
    for (event, handler) in world.ledger.open(&world.events) {
        // What a script skipped runs again only by name.
        let request = if handler == "digest" {
            json!({"handlers": [handler]})
        } else {
            json!({})
        };
        world.gateway.post(
            &format!("deliveries/{}/replay", world.ledger.request_of(event).id),
            &request,
        );
        allow(world, world.ledger.recorded[&event], false);
    }
    Ok(())
}

pub(super) fn replay_dead(world: &mut World, _: Values) -> Checked {
    replay_all(world, &json!({"state": "dead"}))
}

/// Replays dead deliveries by something that the gateway has to read, and perhaps to decrypt.
pub(super) fn replay_found(world: &mut World, values: Values) -> Checked {
    replay_all(world, &json!({"state": "dead", values[0]: "d"}))
}

fn replay_all(world: &mut World, filter: &Value) -> Checked {
    let asked = |plan: bool| json!({"filter": filter, "plan": plan});
    let plan = world.gateway.post("replays", &asked(true));
    Rule::Plan.forbid(!plan.is_2xx(), "a replay has no plan", &plan)?;
    if plan.json["deliveries"] == 0 {
        return Ok(());
    }
    let started = world.gateway.post("replays", &asked(false));
    let done = eventually(world.patience, || {
        let replay = world
            .gateway
            .get(&format!("replays/{}", started.json["id"]));
        Rule::Plan
            .forbid(
                replay.json["state"] != "done",
                "a replay does not end",
                &replay,
            )
            .map(|()| replay)
    })?;
    let stored = world.ledger.indexes(Place::Stored);
    let is_steady = stored
        .iter()
        .all(|index| !world.ledger.requests[*index].could_go);
    stored
        .into_iter()
        .for_each(|index| allow(world, index, false));
    world.note("replayed in bulk");
    let differs = is_steady && plan.json["deliveries"] != done.json["replayed"];
    Rule::Plan.forbid(
        differs,
        "a replay differs from its plan",
        format!("plan {plan}; done {done}"),
    )
}

fn scope(name: &str) -> Value {
    match name {
        "all" => json!({"all": true}),
        "shop" | "store" => json!({"source": name}),
        _ => tenant_in(name).map_or_else(
            || json!({"handler": name}),
            |tenant| json!({"tenant": tenant}),
        ),
    }
}

pub(super) fn pause(world: &mut World, values: Values) -> Checked {
    let name = if values[0] == "source" {
        world.gateway.file.shop
    } else {
        values[0]
    };
    let paused = world.gateway.post("pause", &scope(name));
    Rule::Said.forbid(!paused.is_2xx(), "a pause is refused", paused)?;
    world.ledger.pauses.insert(name);
    world.note("paused");
    Ok(())
}

/// Ends every pause.
pub(super) fn resume(world: &mut World, _: Values) -> Checked {
    while let Some(name) = world.ledger.pauses.pop_first() {
        let resumed = world.gateway.post("resume", &scope(name));
        Rule::Said.forbid(!resumed.is_2xx(), "a pause can't be ended", resumed)?;
        // A renamed source inherits its pause. Without a rename, the other name is unknown.
        if let Some(other) = [("shop", "store"), ("store", "shop")]
            .iter()
            .find(|(own, _)| *own == name)
        {
            world.gateway.post("resume", &scope(other.1));
        }
    }
    Ok(())
}

pub(super) fn resume_lanes(world: &mut World, _: Values) -> Checked {
    for lane in world.gateway.get("lanes?state=halted").items() {
        world.gateway.post(
            &format!("lanes/{}/resume", lane["id"].as_str().unwrap()),
            &json!({}),
        );
        world.note("lanes resumed");
    }
    Ok(())
}

pub(super) fn approve(world: &mut World, _: Values) -> Checked {
    approve_one(world).map(drop)
}

/// Approves the newest job that waits for it, which allows one more call. Returns whether there was such a job.
pub(super) fn approve_one(world: &mut World) -> Checked<bool> {
    world.settle()?;
    let held = world.gateway.get("held?state=waiting");
    let Some(job) = held.items().iter().find(|item| item["request"].is_null()) else {
        return Ok(false);
    };
    // The reason for an uncertain call can mention a restore too, but begins with "it may have had its effect".
    let is_start = job["why"]
        .as_str()
        .is_none_or(|why| why.starts_with("the database has been restored"));
    Rule::Uncertain.forbid(
        is_start && job["handler"] != "refund",
        "the approver is not shown the uncertain call",
        job,
    )?;
    let approved = world.gateway.post(
        &format!("held/{}/approve", job["id"]),
        &json!({"reason": "looked it up"}),
    );
    Rule::Said.forbid(
        !approved.is_2xx(),
        "a job that waits for approval can't be approved",
        approved,
    )?;
    let request = world
        .ledger
        .requests
        .iter()
        .find(|request| job["delivery"] == request.id.to_string());
    let event = request
        .ok_or_else(|| Rule::Said.broken("an unknown delivery waits for approval", job))?
        .events[0];
    Rule::Said.forbid(
        is_start && !world.events[event].is_large,
        "a job waits though it meets no condition",
        job,
    )?;
    for (_, work) in world
        .ledger
        .work
        .iter_mut()
        .filter(|((of, name), _)| *of == event && job["handler"] == *name)
    {
        match is_start {
            true => work.approvals += 1,
            false => work.repeats = work.repeats.max(work.effects),
        }
    }
    world.note(if is_start {
        "approved to start"
    } else {
        "approved"
    });
    Ok(true)
}
