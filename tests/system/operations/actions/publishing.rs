//! What an application publishes with `hookgate.publish`.

use chrono::Utc;

use super::{Values, sending};
use crate::fault::{Checked, Rule, eventually};
use crate::ledger::Source;
use crate::wire::content;
use crate::world::World;

/// Publishes a message in a transaction that commits, that is rolled back, or that commits while no gateway runs.
pub(super) fn publish(world: &mut World, values: Values) -> Checked {
    let number = sending::event(world, Source::App, values[0], values[1]);
    match values[2] {
        "rollback" => {
            call(world, number, "rollback");
            world.note("publishing rolled back");
            Ok(())
        }
        "stopped" if world.second.is_none() && world.listener.is_none() => {
            world.stop_all()?;
            call(world, number, "commit");
            world.start()?;
            enter(world, number)
        }
        _ => commit(world, number),
    }
}

/// Commits the transaction that publishes an event, perhaps for the second time.
pub(super) fn commit(world: &mut World, number: usize) -> Checked {
    call(world, number, "commit");
    enter(world, number)
}

fn call(world: &mut World, number: usize, end: &str) {
    world.events[number].sent_to = "@outbox";
    let (key, text) = (world.events[number].key, content(number));
    let payload = format!(r#"{{"note": "{text}"}}"#);
    world.database.execute(&format!(
        "begin; select hookgate.publish('noted', '{payload}', '{key}', '{number}'); {end}"
    ));
}

/// Waits until the message has left the outbox, and enters its delivery in the ledger if it is new.
fn enter(world: &mut World, number: usize) -> Checked {
    eventually(world.patience, || {
        let waiting = world.database.look("select id::text from hookgate.outbox");
        let is_empty = waiting.as_ref().is_ok_and(Vec::is_empty);
        Rule::Reached.forbid(
            !is_empty,
            "a message stays in the outbox",
            format!("{waiting:?}"),
        )
    })?;
    if world.ledger.recorded.contains_key(&number) {
        world.note("published again");
        return Ok(());
    }
    let listed = world.gateway.get("deliveries?source=@outbox&limit=1");
    let id = listed
        .items()
        .first()
        .and_then(|newest| newest["id"].as_str()?.parse().ok());
    let id = id.filter(|id| {
        world
            .ledger
            .requests
            .iter()
            .all(|request| request.id != *id)
    });
    let id =
        id.ok_or_else(|| Rule::Reached.broken("a committed message is not recorded", &listed))?;
    let index = sending::enter(world, id, &[number]);
    world.ledger.record(index, &world.events);
    world.recorded_by = Utc::now().timestamp_millis();
    world.note("published");
    Ok(())
}
