//! Changes to files and processes, and the passing of time.

use chrono::Utc;
use serde_json::json;

use super::Values;
use crate::fault::{Checked, Rule, eventually};
use crate::file::{File, RECEIPT_DAYS};
use crate::gateway::Gateway;
use crate::ledger::{Place, Source, aged};
use crate::world::{ALL_ROLES, World};

/// Reloads the first gateway, and enters what the command says is in force. Returns whether the file was read.
pub(super) fn read_again(world: &mut World, flags: &[&str]) -> Checked<bool> {
    let done = world.gateway.cli(&[&["--json", "reload"], flags].concat());
    let (file, is_forced) = (&world.gateway.file, flags.contains(&"--force"));
    if done.json["routed_otherwise"] == true {
        Rule::Said.forbid(
            is_forced || done.code == 0,
            "a file that is not in force is taken for applied",
            &done,
        )?;
        world.note("said to be not in force");
    } else if done.code != 0 {
        return Ok(false);
    } else if is_forced || file.release >= world.ledger.in_force.release {
        world.ledger.adopt(file);
    } else {
        (world.ledger.in_force.is_narrow, world.ledger.in_force.shop) = (file.is_narrow, file.shop);
    }
    Ok(true)
}

/// Gives the first gateway another file. If the gateway asks whether that is meant, the operator says yes.
fn deploy(world: &mut World, file: File) -> Checked {
    world.install(&world.gateway, &file);
    let (asked_at, shop) = (Utc::now(), file.shop);
    let is_changed =
        (file.shop, file.repair()) != (world.gateway.file.shop, world.gateway.file.repair());
    let before = std::mem::replace(&mut world.gateway.file, file);
    if !read_again(world, &[])? {
        world.note("asked to confirm");
        // The refusal has changed nothing.
        let file = std::mem::replace(&mut world.gateway.file, before);
        world.settle()?;
        world.gateway.file = file;
        let is_read = read_again(world, &["--yes"])?;
        Rule::Said.forbid(
            !is_read,
            "a valid file can't be loaded",
            world.gateway.last_words(),
        )?;
    }
    if is_changed {
        world.compared_by = asked_at;
    }
    world
        .ledger
        .first_events
        .entry(shop)
        .or_insert(world.events.len());
    finish_deploy(world)
}

/// An operator does not leave a gateway with a source that is not in force. Handlers are put in force by a worker, or
/// by force.
fn finish_deploy(world: &mut World) -> Checked {
    let is_complete =
        world.gateway.file.shop == world.ledger.in_force.shop && world.gateway.roles == ALL_ROLES;
    if is_complete {
        Ok(())
    } else {
        insist(world, &[])
    }
}

/// Puts the first gateway's file in force, if it is not.
pub(super) fn insist(world: &mut World, _: Values) -> Checked {
    if world.gateway.file != world.ledger.in_force || world.gateway.roles != ALL_ROLES {
        put_in_force(world)?;
    }
    Ok(())
}

pub(crate) fn put_in_force(world: &mut World) -> Checked {
    let is_read = read_again(world, &["--force", "--yes"])?;
    Rule::Said.forbid(
        !is_read,
        "a file can't be put in force",
        world.gateway.last_words(),
    )
}

fn change(world: &mut World, release: &str, edit: impl FnOnce(&mut File)) -> Checked {
    let mut file = world.gateway.file.clone();
    world.earlier_files.push(file.clone());
    if release == "raised" {
        file.release = file.release.max(world.ledger.in_force.release) + 1;
    }
    edit(&mut file);
    deploy(world, file)
}

pub(super) fn reload(world: &mut World, values: Values) -> Checked {
    if values[0] != "broken" {
        change(world, values[1], |file| {
            file.is_narrow ^= values[0] == "events"
        })?;
        let checked = world.gateway.run(&["check"]);
        return Rule::Said.forbid(
            checked.code != 0,
            "check refuses a file that the gateway accepts",
            checked,
        );
    }
    // Two handlers would answer one event. The valid change beside that mistake must not be applied either.
    let file = File {
        is_narrow: !world.gateway.file.is_narrow,
        ..world.gateway.file.clone()
    };
    world.install(&world.gateway, &file);
    let mut text = world.gateway.read("hookgate.toml");
    for (name, events) in [("one", "invoice.paid"), ("other", "invoice.*")] {
        let (from, to) = (file.shop, world.destination.address);
        text += &format!(
            "[[forward]]\nname = '{name}'\nfrom = '{from}'\nto = 'http://{to}/{name}'\nrespond = true\n"
        );
        text += &format!("events = ['{events}']\n");
    }
    world.gateway.write("hookgate.toml", &text);
    let (checked, reloaded) = (
        world.gateway.run(&["check"]),
        world.gateway.cli(&["reload"]),
    );
    world.install(&world.gateway, &world.gateway.file);
    Rule::Said.forbid(
        checked.code == 0 || reloaded.code == 0,
        "a broken file is accepted",
        format!("{checked}; {reloaded}"),
    )
}

/// Lets the handler `app` take all of its source's events again.
pub(super) fn widen(world: &mut World) -> Checked {
    change(world, "raised", |file| file.is_narrow = false)
}

/// Lets some forwards send many events in one request, or one again.
pub(super) fn batching(world: &mut World, values: Values) -> Checked {
    world.note("batching changed");
    change(world, values[1], |file| {
        file.has_batches = values[0] == "on"
    })
}

/// Gives the handler `digest` another script.
pub(super) fn script(world: &mut World, values: Values) -> Checked {
    world.note("script changed");
    change(world, values[1], |file| file.script = values[0])
}

/// Gives the shop another way of repair, or none.
pub(super) fn method(world: &mut World, values: Values) -> Checked {
    change(world, values[1], |file| file.method = Some(values[0]))
}

pub(super) fn retention(world: &mut World, values: Values) -> Checked {
    change(world, values[1], |file| {
        file.retention = values[0].trim_end_matches('d').parse().ok()
    })
}

/// Confirms a shorter retention that was announced.
pub(super) fn confirm(world: &mut World, _: Values) -> Checked {
    let announced = world.gateway.get("configuration").json["announced"].take();
    // A file without `[retention]` would also shorten the receipts, which the ledger takes to be kept for ever.
    if announced.is_null() || announced["changes"].to_string().contains("receipts") {
        return Ok(());
    }
    world.database.add_ancient_day();
    if world
        .gateway
        .post("configuration/confirm", &json!({"code": announced["code"]}))
        .is_2xx()
    {
        let seconds = world.gateway.get("configuration").json["retention"]["standard_seconds"]
            .as_u64()
            .unwrap();
        (world.ledger.days_kept, world.ledger.days_announced) = (seconds / 86_400, None);
        world.note("retention confirmed");
        await_expiry(world)?;
    }
    Ok(())
}

pub(super) fn rename(world: &mut World, values: Values) -> Checked {
    change(world, values[0], |file| {
        file.shop = if file.shop == "shop" { "store" } else { "shop" }
    })?;
    world.note("renamed");
    Ok(())
}

/// Goes back to the previous file, by a reload or a restart.
pub(super) fn rollback(world: &mut World, values: Values) -> Checked {
    let Some(file) = world.earlier_files.pop() else {
        return Ok(());
    };
    world.note("rolled back");
    if values[0] == "restart" {
        world.stop_all()?;
        world.install(&world.gateway, &file);
        world.gateway.file = file;
        return start(world);
    }
    deploy(world, file)?;
    if values[0] == "forced" {
        insist(world, &[])
    } else {
        Ok(())
    }
}

/// Starts the first gateway, and waits until it has deleted what it takes for expired.
pub(super) fn start(world: &mut World) -> Checked {
    world.database.add_ancient_day();
    world.start()?;
    await_expiry(world)?;
    finish_deploy(world)
}

fn await_expiry(world: &mut World) -> Checked {
    eventually(world.patience, || {
        Rule::Said.forbid(
            world.database.has_ancient_day(),
            "nothing expires",
            world.gateway.last_words(),
        )
    })
}

/// Replaces the second process. Only the twin has a `[retention]`, and no other may shorten the one in force.
pub(super) fn second(world: &mut World, values: Values) -> Checked {
    world.stop_second()?;
    let own = world.ledger.in_force.clone();
    let other = File {
        is_narrow: !own.is_narrow,
        retention: None,
        ..own.clone()
    };
    let (file, roles) = match values[0] {
        "bare" => (
            File {
                is_bare: true,
                release: 0,
                ..other
            },
            "operator",
        ),
        "older" => (
            File {
                release: own.release - 1,
                ..other
            },
            ALL_ROLES,
        ),
        "rival" => (other, ALL_ROLES),
        "twin" => (own, ALL_ROLES),
        _ => return Ok(()),
    };
    let mut second = Gateway::new(world.folder.path().join("second"), file, roles);
    world.install(&second, &second.file);
    // While there is an archive, a process without one leaves expiry to the others.
    if !second.file.is_bare || world.bucket.is_none() {
        world.database.add_ancient_day();
    }
    if !second.start()? {
        world.note("second process refused");
        return Rule::Said.forbid(
            values[0] == "twin",
            "the file in force is refused",
            second.last_words(),
        );
    }
    // Of two files with one release, the later is in force.
    if values[0] == "rival" {
        world.ledger.in_force = second.file.clone();
    }
    world.second = Some(second);
    world.note("second process");
    await_expiry(world)
}

/// Restarts the first gateway with or without the role `worker`.
pub(super) fn worker(world: &mut World, values: Values) -> Checked {
    let roles = if values[0] == "on" {
        ALL_ROLES
    } else {
        "ingest,operator"
    };
    if world.gateway.roles == roles {
        return Ok(());
    }
    world.stop_all()?;
    world.gateway.roles = roles;
    start(world)
}

/// Lets time pass while hookgate is stopped. What has expired by then is deleted at the start.
pub(super) fn age(world: &mut World, values: Values) -> Checked {
    let (number, unit) = values[0].split_at(values[0].len() - 1);
    let hours = number.parse::<u64>().unwrap() * if unit == "d" { 24 } else { 1 };
    if let_time_pass(world, hours)? {
        start(world)
    } else {
        Ok(())
    }
}

/// Stops hookgate and ages its data, or returns `false`. What is in the archive can't be aged, nor can the time in a
/// provider's signature, which a release checks, or what is sealed.
pub(super) fn let_time_pass(world: &mut World, hours: u64) -> Checked<bool> {
    let has_signed_time =
        world.provider.is_some() && !world.ledger.indexes(Place::Quarantined).is_empty();
    let is_fixed = !world.archive().is_empty() || has_signed_time || world.is_sealed;
    if world.hours_passed + hours >= RECEIPT_DAYS * 24 || is_fixed {
        return Ok(false);
    }
    world.stop_all()?;
    world.database.age(hours);
    world.hours_passed += hours;
    world.ledger.ageings.push((world.events.len(), hours));
    world
        .keys
        .retain(|(.., events), _| world.events[events[0]].source != Source::Pay);
    for request in &mut world.ledger.requests {
        (request.id, request.hours_old) = (aged(request.id, hours), request.hours_old + hours);
    }
    world
        .ledger
        .proxied
        .iter_mut()
        .for_each(|request| request.hours_old += hours);
    if let Some(days) = world.ledger.days_announced.filter(|_| hours >= 3 * 24) {
        world.ledger.days_kept = days;
    }
    // The gateway may delete by the retention that it finds, before its file makes that longer.
    let days_kept = world.ledger.days_kept;
    for index in 0..world.ledger.requests.len() {
        let is_held = world.ledger.is_held(index, &world.events);
        let request = &mut world.ledger.requests[index];
        request.could_go |= !is_held && request.hours_old >= days_kept * 24;
    }
    world.note("aged");
    Ok(true)
}
