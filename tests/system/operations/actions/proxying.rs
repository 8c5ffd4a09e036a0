//! Callers of the proxy, and the person who decides on their requests.

use serde_json::{Value, json};

use super::{Values, pick};
use crate::fault::{Checked, Rule, eventually};
use crate::ledger::{Proxied, Standing};
use crate::world::World;

/// `retention.short` in hours: how long a response is stored, and an approval lasts.
const SHORT: u64 = 7 * 24;

/// Sends a request with a new key. A large one needs approval.
pub(super) fn request(world: &mut World, values: Values) -> Checked {
    world.ledger.proxied.push(Proxied {
        is_large: values[1] == "large",
        standing: Standing::New,
        hours_old: 0,
    });
    send(world, world.ledger.proxied.len() - 1, values[0])
}

pub(super) fn repeat(world: &mut World, values: Values) -> Checked {
    let all: Vec<usize> = (0..world.ledger.proxied.len()).collect();
    pick(&all, values[0]).map_or(Ok(()), |number| send(world, number, values[1]))
}

fn send(world: &mut World, number: usize, fate: &str) -> Checked {
    let Proxied {
        is_large,
        standing,
        hours_old,
    } = world.ledger.proxied[number];
    let body = json!({"amount": if is_large { 900 } else { 5 }});
    let answer = world
        .gateway
        .through_proxy(&number.to_string(), fate, &body);
    let standing = if standing == Standing::Approved && hours_old >= SHORT {
        Standing::New
    } else {
        standing
    };
    let (code, next) = match standing {
        Standing::New if is_large => (409, Standing::Held),
        Standing::New | Standing::Approved if fate == "lost" => (0, Standing::Uncertain),
        Standing::New | Standing::Approved => (200, Standing::Finished),
        Standing::Finished => (if hours_old < SHORT { 200 } else { 410 }, standing),
        Standing::Held | Standing::Uncertain => (409, standing),
    };
    let is_due = next != standing && next != Standing::Held;
    let (calls, about) = (
        world.destination.take_proxied(),
        format!("request {number}, {standing:?}: {answer}"),
    );
    Rule::Uncertain.forbid(
        calls.len() > usize::from(is_due),
        "a proxied request is sent without the right",
        &about,
    )?;
    Rule::Reached.forbid(
        calls.is_empty() && is_due,
        "a proxied request is not sent",
        &about,
    )?;
    let is_wrong = if code == 0 {
        answer.code < 500
    } else {
        answer.code != code
    };
    Rule::Said.forbid(is_wrong, "a proxied request gets the wrong answer", &about)?;
    for key in calls {
        let first = world
            .proxied_keys
            .entry(key.clone())
            .or_insert((number, is_large));
        Rule::OneKey.forbid(
            *first != (number, is_large),
            "two proxied requests share a downstream key",
            &about,
        )?;
        let keys = world
            .proxied_keys
            .values()
            .filter(|request| **request == (number, is_large))
            .count();
        Rule::OneKey.forbid(
            keys > 1,
            "a proxied request has two downstream keys",
            &about,
        )?;
    }
    if next != standing {
        world.ledger.proxied[number] = Proxied {
            is_large,
            standing: next,
            hours_old: 0,
        };
    }
    world.note(if is_due {
        "proxied"
    } else {
        "proxied request kept back"
    });
    waiting(world).map(drop)
}

/// After a restore, what was held or approved may have been sent.
pub(super) fn doubt_parked(world: &mut World) -> Checked {
    let mut has_changed = false;
    for request in &mut world.ledger.proxied {
        if request.standing == Standing::Held
            || request.standing == Standing::Approved && request.hours_old < SHORT
        {
            request.standing = Standing::Uncertain;
            has_changed = true;
        }
    }
    if !has_changed {
        return Ok(());
    }
    eventually(world.patience, || {
        let silent = waiting(world)?
            .into_iter()
            .find(|(_, held)| held["why"].is_null());
        Rule::Uncertain.forbid(
            silent.is_some(),
            "the approver is not told of a restore",
            format!("{silent:?}"),
        )
    })
}

/// The numbers of the requests that wait for a person, each with its entry in the list. `status` must name the proxy.
fn waiting(world: &World) -> Checked<Vec<(usize, Value)>> {
    let waits = |number: &usize| {
        matches!(
            world.ledger.proxied[*number].standing,
            Standing::Held | Standing::Uncertain
        )
    };
    let expected: Vec<usize> = (0..world.ledger.proxied.len()).filter(waits).collect();
    eventually(world.patience, || {
        let held = world.gateway.get("held?source=api&limit=200");
        let numbered =
            |item: &Value| Some((item["request"]["key"].as_str()?.parse().ok()?, item.clone()));
        let mut listed: Vec<(usize, Value)> = held.items().iter().filter_map(numbered).collect();
        listed.sort_by_key(|(number, _)| *number);
        let differs = !listed.iter().map(|(number, _)| number).eq(&expected);
        Rule::Said.forbid(
            differs,
            "the list differs from the proxied requests that wait",
            &held,
        )?;
        let is_silent =
            !expected.is_empty() && !world.gateway.cli(&["status"]).text.contains("Proxy api");
        Rule::Said
            .forbid(
                is_silent,
                "status does not name a proxied request that waits",
                &held,
            )
            .map(|()| listed)
    })
}

/// Decides on the newest request that waits. Only an uncertain one can be confirmed.
pub(super) fn decide(world: &mut World, values: Values) -> Checked {
    let Some((number, held)) = waiting(world)?.pop() else {
        return Ok(());
    };
    let request = &mut world.ledger.proxied[number];
    let is_uncertain = request.standing == Standing::Uncertain;
    Rule::Uncertain.forbid(
        held["why"].is_string() != is_uncertain,
        "the approver is not told what was sent",
        &held,
    )?;
    let (verb, body, next) = match values[0] {
        "confirm" if is_uncertain => (
            "confirm",
            json!({"reason": "found", "result": {}}),
            Standing::Finished,
        ),
        _ => ("approve", json!({"reason": "checked"}), Standing::Approved),
    };
    let decided = world
        .gateway
        .post(&format!("held/{}/{verb}", held["id"]), &body);
    Rule::Said.forbid(
        !decided.is_2xx(),
        "a proxied request that waits can't be decided on",
        decided,
    )?;
    (request.standing, request.hours_old) = (next, 0);
    world.note("proxied request decided");
    Ok(())
}

/// Decides on all that waits.
pub(super) fn mend(world: &mut World) -> Checked {
    (0..waiting(world)?.len()).try_for_each(|_| decide(world, &["confirm"]))
}
