//! The intake log in a bucket, and the archive. A step that needs them first moves the installation there.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use chrono::{DateTime, NaiveDate};
use serde_json::json;
use uuid::Uuid;

use super::{Values, deploying, pick, sending};
use crate::bucket::{Bucket, is_archived};
use crate::fault::{Checked, Rule, eventually};
use crate::invariants;
use crate::ledger::Place;
use crate::s3::{Action, Fault, S3};
use crate::wire::{self, SECRET};
use crate::world::World;

/// Restarts with the intake log in a bucket, and with an archive.
pub(super) fn adopt(world: &mut World, _: Values) -> Checked {
    if world.bucket.is_some() {
        return Ok(());
    }
    world.stop_all()?;
    // An earlier backup would not know that there is an archive.
    (world.bucket, world.backup) = (Some(Bucket::start()), None);
    world.install(&world.gateway, &world.gateway.file);
    world.note("moved to buckets");
    deploying::start(world)
}

fn server(world: &World) -> &S3 {
    &world.bucket.as_ref().unwrap().server
}

/// Sends events of one lane to two gateways in turn while the database is away. Meanwhile the second may be lost with
/// its disk, or the first may start anew without its own.
pub(super) fn failover(world: &mut World, values: Values) -> Checked {
    adopt(world, &[])?;
    deploying::insist(world, &[])?;
    if world
        .second
        .as_ref()
        .is_none_or(|second| second.file != world.gateway.file)
    {
        deploying::second(world, &["twin"])?;
    }
    world.settle()?;
    let send =
        |world: &mut World| sending::send(world, &[values[0], "acct_10", "ok", "invoice.paid"]);
    world.database.cut();
    (0..2).try_for_each(|_| send(world))?;
    match values[1] {
        "lost" => world
            .second
            .take()
            .into_iter()
            .for_each(|mut second| second.lose()),
        "replaced" => {
            world.listener = None;
            world.gateway.lose();
            world.install(&world.gateway, &world.gateway.file);
            world.start()?;
            world.note("started during an outage");
        }
        _ => {}
    }
    send(world)?;
    sending::duplicate(world, &["1"])?;
    world.database.reconnect();
    // This one races the drain.
    send(world)?;
    world.note("failed over");
    sending::await_recording(world)
}

/// Sends an event while the bucket is away. The gateway may start meanwhile, or the database may go too.
pub(super) fn bucket_away(world: &mut World, values: Values) -> Checked {
    adopt(world, &[])?;
    if values[0] == "frozen" {
        server(world).freeze()
    } else {
        server(world).stop()
    }
    if values[1] == "restart" {
        world.stop_all()?;
        world.start()?;
        deploying::insist(world, &[])?;
    }
    sending::send(world, &["cus_1", "acct_1", "ok", "invoice.paid"])?;
    world.note("sent without the bucket");
    let event = world.events.last().unwrap().clone();
    if values[1] == "both" && event.sent_to == world.gateway.file.shop {
        // No attempt may be under way, because its result could not be stored.
        server(world).resume();
        world.settle()?;
        server(world).stop();
        world.database.cut();
        // A duplicate, because a request that gets 503 may be stored all the same.
        let answer = world.gateway.send_once(&wire::request(&[&event], SECRET));
        world.database.reconnect();
        Rule::Kept.forbid(
            answer.code != 503,
            "a request that nothing can store does not get 503",
            answer,
        )?;
        world.note("refused with both away");
    }
    server(world).resume();
    sending::await_recording(world)
}

/// Shortens the retention and lets all that is stored expire. The bucket may refuse the objects at first, or the gateway
/// may crash once the first object, or the first manifest, is written.
pub(super) fn expire(world: &mut World, values: Values) -> Checked {
    adopt(world, &[])?;
    deploying::retention(world, &["7d", "raised"])?;
    deploying::confirm(world, &[])?;
    world.settle()?;
    if !deploying::let_time_pass(world, 10 * 24)? {
        return Ok(());
    }
    if values[0] != "calm" && is_hindered(world, values[0])? {
        if values[0] == "refused" {
            eventually(world.patience, || {
                let status = world.gateway.cli(&["status"]);
                let is_silent = status.code != 1 || !status.text.contains("archive");
                Rule::Said.forbid(
                    is_silent,
                    "status does not say that days can't be archived",
                    status,
                )
            })?;
            eventually(world.patience, || invariants::kept(world))?;
            invariants::archived(world)?;
            world.note("archiving was refused");
        } else {
            world.gateway.kill();
            world.note("crashed while archiving");
        }
    }
    world.stop_all()?;
    server(world).heal();
    deploying::start(world)
}

/// Starts the gateway with a bucket that hinders archiving. Returns whether there was anything to archive.
fn is_hindered(world: &mut World, how: &'static str) -> Checked<bool> {
    let is_reached = Arc::new(AtomicBool::new(false));
    let reached = Arc::clone(&is_reached);
    // A crash comes when the gateway reads back what it has written.
    server(world).fault(move |request| {
        let (name, reads) = (&request.name, request.action == Action::Get);
        let fault = match how {
            "refused" if request.action == Action::Put && is_archived(name) => {
                Fault::Refuse(503, "SlowDown")
            }
            "crash-object" if reads && name.ends_with(".zst") => Fault::Hang,
            "crash-manifest" if reads && name.ends_with(".json") => Fault::Hang,
            _ => return None,
        };
        reached.store(true, Ordering::Relaxed);
        Some(fault)
    });
    world.database.add_ancient_day();
    world.start()?;
    eventually(world.patience, || {
        let is_waiting = world.database.has_ancient_day() && !is_reached.load(Ordering::Relaxed);
        Rule::Said.forbid(is_waiting, "nothing expires", world.gateway.last_words())
    })?;
    Ok(is_reached.load(Ordering::Relaxed))
}

fn day_of(id: Uuid) -> NaiveDate {
    DateTime::from_timestamp_millis((id.as_u128() >> 80) as i64)
        .unwrap()
        .date_naive()
}

/// Restores the source and day of an archived request. The plan, the result and the bucket must agree.
pub(super) fn restore_day(world: &mut World, values: Values) -> Checked {
    let archived = world.ledger.indexes(Place::Archived);
    let place = |world: &World, index: usize| {
        let request = &world.ledger.requests[index];
        (world.events[request.events[0]].sent_to, day_of(request.id))
    };
    let Some((source, day)) = pick(&archived, values[0]).map(|index| place(world, index)) else {
        return Ok(());
    };
    let asked = |plan: bool| json!({"source": source, "from": day, "plan": plan});
    let (plan, started) = (
        world.gateway.post("archive/restores", &asked(true)),
        world.gateway.post("archive/restores", &asked(false)),
    );
    Rule::Kept.forbid(
        !plan.is_2xx() || !started.is_2xx(),
        "an archived day can't be restored",
        &started,
    )?;
    let done = eventually(world.patience, || {
        let restore = world
            .gateway
            .get(&format!("archive/restores/{}", started.json["id"]));
        Rule::Plan
            .forbid(
                restore.json["state"] != "done",
                "a restore does not end",
                &restore,
            )
            .map(|()| restore)
    })?;
    let folder = format!("archive/{source}/{day}/");
    let lines = world
        .bucket
        .as_ref()
        .unwrap()
        .lines()
        .iter()
        .filter(|line| line.object.starts_with(&folder))
        .count();
    let brought: u64 = ["restored", "present"]
        .iter()
        .filter_map(|count| done.json[count].as_u64())
        .sum();
    let about = format!("{lines} lines; plan {plan}; done {done}");
    Rule::Plan.forbid(
        plan.json["deliveries"] != lines || brought != lines as u64,
        "a restore differs from its plan",
        about,
    )?;
    for index in archived {
        if place(world, index) == (source, day) {
            let request = &mut world.ledger.requests[index];
            (request.place, request.is_restored, request.could_go) = (Place::Stored, true, false);
            world.note("restored from the archive");
        }
    }
    Ok(())
}

/// Lets the restored days expire again.
pub(super) fn release_days(world: &mut World, _: Values) -> Checked {
    if !world
        .ledger
        .requests
        .iter()
        .any(|request| request.is_restored)
    {
        return Ok(());
    }
    for restore in world.gateway.get("archive/restores").items() {
        let released = world.gateway.post(
            &format!("archive/restores/{}/release", restore["id"]),
            &json!({}),
        );
        Rule::Said.forbid(
            !released.is_2xx(),
            "restored days can't be released",
            released,
        )?;
    }
    world
        .ledger
        .requests
        .iter_mut()
        .for_each(|request| request.is_restored = false);
    world.note("restored days released");
    world.stop_all()?;
    deploying::start(world)
}
