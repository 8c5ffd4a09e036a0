//! Erasures, legal holds and the deletion of a tenant.

use std::cell::Cell;
use std::path::Path;

use serde_json::{Value, json};

use super::{Values, customers};
use crate::fault::{Checked, Rule, eventually};
use crate::gateway::Answer;
use crate::invariants;
use crate::ledger::{Place, tenant_in};
use crate::wire::content;
use crate::world::World;

fn filter(key: &str) -> Value {
    tenant_in(key).map_or_else(
        || json!({"ordering_key": key}),
        |tenant| json!({"tenant": tenant}),
    )
}

/// Erases by a key or a tenant. The plan, the result and the ledger must agree on what that selects.
pub(super) fn erase(world: &mut World, values: Values) -> Checked {
    erase_key(world, values[0], values[1] == "unfinished", false)
}

/// Starts an erasure while the bucket is away.
pub(super) fn erase_without_bucket(world: &mut World, values: Values) -> Checked {
    erase_key(world, values[0], false, true)
}

/// Deletes a tenant, and may erase it. Its endpoint must be gone then, and its pause and legal holds stay.
pub(super) fn delete_tenant(world: &mut World, values: Values) -> Checked {
    let (key, erases) = (values[0], values[1] == "erase");
    let tenant = tenant_in(key).unwrap();
    let name = format!("feed-customers.{tenant}");
    let (endpoints, is_deleted) = (
        u64::from(world.ledger.endpoints.contains_key(name.as_str())),
        Cell::new(false),
    );
    let ask = |world: &World, plan: bool| -> Checked<Answer> {
        let answer = world.gateway.post(
            &format!("tenants/{tenant}/delete"),
            &json!({"erase": erases, "plan": plan}),
        );
        let is_wrong = if answer.is_2xx() {
            answer.json["endpoints"] != endpoints
        } else {
            endpoints > 0
        };
        Rule::Plan.forbid(
            is_wrong,
            "the deletion of a tenant misses its endpoint",
            &answer,
        )?;
        is_deleted.set(answer.is_2xx() && !plan);
        let json = answer.json[if plan { "content" } else { "erasure" }].clone();
        Ok(Answer { json, ..answer })
    };
    if erases {
        erase_by(world, key, true, false, ask)?;
    } else {
        ask(world, true)?;
        ask(world, false)?;
    }
    if is_deleted.get()
        && let Some(endpoint) = world.ledger.endpoints.remove(name.as_str())
    {
        customers::await_answer(world, &endpoint.path, 404)?;
        world.note("tenant deleted");
    }
    Ok(())
}

fn erase_key(world: &mut World, key: &str, with_unfinished: bool, is_bucket_away: bool) -> Checked {
    erase_by(
        world,
        key,
        with_unfinished,
        is_bucket_away,
        |world, plan| {
            Ok(world.gateway.post(
                "erasures",
                &json!({"filter": filter(key), "unfinished": with_unfinished, "plan": plan}),
            ))
        },
    )
}

/// `ask` returns the erasure's plan if it gets `true`. Otherwise it starts the erasure, and returns that.
fn erase_by(
    world: &mut World,
    key: &str,
    with_unfinished: bool,
    is_bucket_away: bool,
    ask: impl Fn(&World, bool) -> Checked<Answer>,
) -> Checked {
    let mut selected = Vec::new();
    for index in [Place::Stored, Place::Quarantined, Place::Archived]
        .map(|place| world.ledger.indexes(place))
        .concat()
    {
        if world.ledger.has_key(index, &world.events, key) {
            let jobs = world.gateway.get(&format!(
                "deliveries/{}/jobs",
                world.ledger.requests[index].id
            ));
            let is_unfinished = jobs.items().iter().any(invariants::is_unfinished);
            selected.push((index, is_unfinished && !with_unfinished));
        }
    }
    // What expires or is erased in the background meanwhile makes the counts differ.
    let is_steady = selected
        .iter()
        .all(|(index, _)| !world.ledger.requests[*index].could_go);
    let plan = ask(world, true)?;
    let away = world
        .bucket
        .as_ref()
        .filter(|_| is_bucket_away)
        .inspect(|bucket| bucket.server.stop());
    let started = ask(world, false)?;
    if let Some(bucket) = away {
        let before = bucket.lines();
        let is_done = started.is_2xx() && is_done_or_waits(world, &started.json["id"])?;
        bucket.server.resume();
        let is_left = |(index, is_unfinished): &(usize, bool)| {
            let is_there = before
                .iter()
                .any(|line| line.id == world.ledger.requests[*index].id && !line.events.is_empty());
            is_there && !is_unfinished && !world.ledger.is_held(*index, &world.events)
        };
        Rule::Said.forbid(
            is_done && selected.iter().any(is_left),
            "an erasure is done without the archive",
            key,
        )?;
        world.note("erased without the bucket");
    }
    Rule::Plan.forbid(
        plan.is_2xx() != started.is_2xx(),
        "only one of plan and erasure is refused",
        &started,
    )?;
    if !started.is_2xx() {
        world.note("erasure refused");
        return Ok(());
    }
    let done = eventually(world.patience, || {
        let erasure = world
            .gateway
            .get(&format!("erasures/{}", started.json["id"]));
        Rule::Plan
            .forbid(
                erasure.json["state"] != "done",
                "an erasure does not end",
                &erasure,
            )
            .map(|()| erasure)
    })?;

    let (mut deliveries, mut refusals, mut erased) = (0, 0, Vec::new());
    for (index, is_unfinished) in selected {
        let is_held = world.ledger.is_held(index, &world.events);
        if is_held || is_unfinished {
            world.ledger.requests[index].is_wanted_erased = true;
            world.note(if is_held {
                "kept for a hold"
            } else {
                "kept as unfinished"
            });
            continue;
        }
        let place = world.ledger.requests[index].place;
        *if place == Place::Quarantined {
            &mut refusals
        } else {
            &mut deliveries
        } += 1;
        erased.extend(world.ledger.requests[index].events.clone());
        world.ledger.remove(index, Place::Erased);
        world.note(if place == Place::Archived {
            "erased in the archive"
        } else {
            "erased"
        });
    }
    eventually(world.patience, || invariants::kept(world))?;
    let counts = [
        &plan.json["deliveries"],
        &done.json["erased"],
        &plan.json["refusals"],
        &done.json["refusals"],
    ];
    let counts = counts.map(|count| count.as_u64().unwrap_or_default());
    let about = format!(
        "{deliveries} deliveries and {refusals} refused requests have {key}; plan {plan}; done {done}"
    );
    Rule::Plan.forbid(
        is_steady && counts[0] != deliveries,
        "a key does not select the events that have it",
        &about,
    )?;
    let differs = counts != [deliveries, deliveries, refusals, refusals];
    Rule::Plan.forbid(
        is_steady && differs,
        "an erasure differs from its plan",
        &about,
    )?;
    erased
        .into_iter()
        .try_for_each(|event| is_nowhere(world, event))
}

/// Waits until an erasure is done or says what it waits for. Returns whether it is done.
fn is_done_or_waits(world: &World, id: &Value) -> Checked<bool> {
    eventually(world.patience, || {
        let erasure = world.gateway.get(&format!("erasures/{id}"));
        let is_done = erasure.json["state"] == "done";
        let is_silent = !is_done && erasure.json["waits_for"].is_null();
        Rule::Said
            .forbid(
                is_silent,
                "an erasure does not say what it waits for",
                erasure,
            )
            .map(|()| is_done)
    })
}

fn is_nowhere(world: &mut World, event: usize) -> Checked {
    let mut requests = world
        .ledger
        .requests
        .iter()
        .filter(|request| request.events.contains(&event));
    if requests.any(|request| {
        matches!(
            request.place,
            Place::Stored | Place::Quarantined | Place::Archived
        )
    }) {
        return Ok(());
    }
    let text = content(event);
    // An erasure is done only when the bucket is clean, so this gets no time.
    let objects = world
        .bucket
        .as_ref()
        .map(|bucket| bucket.objects_with(event))
        .unwrap_or_default();
    Rule::Said.forbid(
        !objects.is_empty(),
        "erased content stays in the bucket",
        format!("{text}: {objects:?}"),
    )?;
    eventually(world.patience, || {
        let tables = world.database.tables_with(&text);
        let remains = !tables.as_ref().is_ok_and(Vec::is_empty);
        Rule::Said.forbid(
            remains,
            "erased content stays in the database",
            format!("{text}: {tables:?}"),
        )?;
        let remains = world
            .gateways()
            .any(|gateway| contains(&gateway.folder, &text));
        Rule::Said.forbid(remains, "erased content stays in a gateway's files", &text)
    })
}

fn contains(path: &Path, text: &str) -> bool {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| contains(&entry.path(), text)),
        Err(_) => String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).contains(text),
    }
}

pub(super) fn hold(world: &mut World, values: Values) -> Checked {
    let held = world.gateway.post(
        "legal-holds",
        &json!({"filter": filter(values[0]), "reason": "a case"}),
    );
    if held.is_2xx() {
        world
            .ledger
            .holds
            .insert(held.json["id"].as_u64().unwrap(), values[0]);
        world.note("legal holds");
    }
    Ok(())
}

/// Releases the oldest legal hold.
pub(super) fn unhold(world: &mut World, _: Values) -> Checked {
    let Some((number, _)) = world.ledger.holds.pop_first() else {
        return Ok(());
    };
    let released = world
        .gateway
        .post(&format!("legal-holds/{number}/release"), &json!({}));
    Rule::Said.forbid(
        !released.is_2xx(),
        "a legal hold can't be released",
        released,
    )
}
