//! Endpoints: a product signs customers up and changes their endpoints, and their providers send events.

use serde_json::{Value, json};

use super::{Values, sending};
use crate::fault::{Checked, Rule, eventually};
use crate::gateway::Answer;
use crate::ledger::{Endpoint, Source};
use crate::wire::Wire;
use crate::world::World;

/// Their template has the handlers of the feeds.
pub(super) const NAMES: &[&str] = &["feed-customers.a", "feed-customers.b"];

fn post(world: &World, path: &str, body: &Value) -> Checked<Answer> {
    let answer = world.gateway.post(path, body);
    Rule::Said
        .forbid(
            !answer.is_2xx(),
            "a change of an endpoint is refused",
            &answer,
        )
        .map(|()| answer)
}

fn path_of(answer: &Answer) -> String {
    answer.json["path"].as_str().unwrap_or_default().to_owned()
}

/// The provider never uses GET, so a URL that is served answers 405, and stores nothing.
pub(super) fn await_answer(world: &World, path: &str, code: u16) -> Checked {
    let probe = Wire {
        target: path.to_owned(),
        headers: Vec::new(),
        body: None,
    };
    world
        .gateways()
        .filter(|gateway| gateway.roles.contains("ingest"))
        .try_for_each(|gateway| {
            eventually(world.patience, || {
                let answer = gateway.send(&probe);
                Rule::Said.forbid(
                    answer.code != code,
                    "a gateway does not follow an endpoint",
                    format!("{path}: {answer}"),
                )
            })
        })
}

/// Creates the endpoint, or repeats that.
fn sign_up(world: &mut World, values: Values) -> Checked {
    let known = world.ledger.endpoints.get(values[0]).cloned();
    let secret = known.as_ref().map_or_else(
        || format!("first-secret-of-{}", values[0]),
        |known| known.secret.clone(),
    );
    let answer = post(
        world,
        "endpoints",
        &json!({"name": values[0], "secret": secret}),
    )?;
    if let Some(known) = known {
        let differs = answer.json["result"] != "unchanged" || path_of(&answer) != known.path;
        return Rule::Plan.forbid(differs, "a repeated sign-up changes an endpoint", answer);
    }
    Rule::Said.forbid(
        answer.json["result"] != "created",
        "an endpoint that is gone still exists",
        &answer,
    )?;
    await_answer(world, &path_of(&answer), 405)?;
    world.ledger.endpoints.insert(
        values[0],
        Endpoint {
            path: path_of(&answer),
            secret,
            is_enabled: true,
        },
    );
    world.note("signed up");
    Ok(())
}

/// Sends an event to an endpoint, if it is enabled.
pub(super) fn send(world: &mut World, values: Values) -> Checked {
    if !world
        .ledger
        .endpoints
        .get(values[0])
        .is_some_and(|endpoint| endpoint.is_enabled)
    {
        return Ok(());
    }
    let number = sending::event(world, Source::Customer, values[1], values[2]);
    world.events[number].sent_to = values[0];
    world.note(if world.database.is_cut() {
        "sent to an endpoint in an outage"
    } else {
        "sent to an endpoint"
    });
    sending::deliver(world, &[number])
}

/// An event of a customer who has just signed up, or did before.
pub(super) fn customer(world: &mut World, values: Values) -> Checked {
    sign_up(world, values)?;
    send(world, values)
}

pub(super) fn change(world: &mut World, values: Values) -> Checked {
    let (name, action) = (values[0], values[1]);
    let Some(before) = world.ledger.endpoints.get(name).cloned() else {
        return Ok(());
    };
    let (mut after, route) = (before.clone(), format!("endpoints/{name}/{action}"));
    if action == "rotate" {
        // A gateway that serves the new URL has the new secret too.
        after.secret += "x";
        post(
            world,
            &format!("endpoints/{name}/secret"),
            &json!({"secret": after.secret, "overlap": "0s"}),
        )?;
        after.path = path_of(&post(
            world,
            &format!("{route}-url"),
            &json!({"overlap": "0s"}),
        )?);
        await_answer(world, &before.path, 404)?;
    } else {
        after.is_enabled = action == "enable";
        let answer = post(world, &route, &json!({}))?;
        let is_same = after.is_enabled == before.is_enabled && action != "delete";
        let is_wrong = is_same != (answer.json["result"] == "unchanged");
        Rule::Plan.forbid(is_wrong, "a command is wrong about what it changed", answer)?;
    }
    await_answer(world, &after.path, if after.is_enabled { 405 } else { 404 })?;
    match action {
        "delete" => world.ledger.endpoints.remove(name),
        _ => world.ledger.endpoints.insert(name, after),
    };
    world.note("endpoint changed");
    Ok(())
}
