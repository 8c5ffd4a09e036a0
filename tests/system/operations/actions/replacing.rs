//! The world changes under running gateways: their database is restored or copied, or a release is rolled back.

use chrono::Utc;

use super::{Values, buckets, deploying, proxying, sending};
use crate::database::Database;
use crate::fault::{Checked, Rule, eventually};
use crate::file::File;
use crate::gateway::Gateway;
use crate::invariants;
use crate::ledger::{Ledger, Place};
use crate::world::{ALL_ROLES, World};

const PAID: Values = &["cus_1", "acct_10", "ok", "invoice.paid"];

/// Restarts with sealed payloads. From then on no time can pass, because ageing changes the ids that they are bound to.
pub(super) fn seal(world: &mut World, _: Values) -> Checked {
    world.stop_all()?;
    world.is_sealed = true;
    world.install(&world.gateway, &world.gateway.file);
    deploying::start(world)
}

/// Backs up. On the next day, which may begin at once, gateways seal with a key that the backup lacks.
pub(super) fn dump(world: &mut World, values: Values) -> Checked {
    let begins_day = values[0] == "overnight" && world.is_sealed;
    if begins_day {
        world.stop_all()?;
        world
            .database
            .execute("update hookgate.data_keys set made_at = made_at - interval '25 hours'");
    }
    world.database.dump();
    world.backup = Some((world.ledger.clone(), world.archive()));
    if begins_day {
        world.note("new data key");
        deploying::start(world)?;
    }
    Ok(())
}

/// Restores the last backup, unless the archive has changed since. As the manual advises, senders then send again what
/// they have sent since. What a provider lists is left to repair.
pub(super) fn restore(world: &mut World, values: Values) -> Checked {
    let Some((backup, _)) = world
        .backup
        .clone()
        .filter(|(_, archive)| *archive == world.archive())
    else {
        return Ok(());
    };
    let lost = if values[0] == "stopped" {
        world.stop_all()?;
        world.database.restore();
        let lost = std::mem::replace(&mut world.ledger, backup);
        deploying::start(world)?;
        lost
    } else {
        restore_under_gateways(world, backup, values[0] == "away")?
    };
    world.note("restored");
    proxying::doubt_parked(world)?;
    for request in lost
        .requests
        .iter()
        .filter(|request| request.place == Place::Stored)
    {
        let is_lost = |event: &usize| {
            !world.ledger.recorded.contains_key(event) && !world.events[*event].is_listed
        };
        if request.events.iter().any(is_lost) {
            sending::deliver(world, &request.events)?;
        }
    }
    Ok(())
}

/// Restores while the gateways are cut off and spool, or with their connections open. Returns the ledger that was lost.
fn restore_under_gateways(world: &mut World, backup: Ledger, is_away: bool) -> Checked<Ledger> {
    // Of two files, it is open which is put back last. And the order between local logs is not promised.
    let is_twin = |second: &Gateway| second.file == world.gateway.file && world.bucket.is_some();
    if !world.second.as_ref().is_some_and(is_twin) {
        world.stop_second()?;
    }
    deploying::insist(world, &[])?;
    sending::send(world, PAID)?;
    world.settle()?;
    world.listener = None;
    let starts = |world: &World| {
        world
            .gateways()
            .map(|it| it.read("log").matches("start.complete").count())
            .collect()
    };
    let before: Vec<usize> = starts(world);
    let (file, shop) = (world.gateway.file.clone(), world.gateway.file.shop);
    // Otherwise the backup's file stays in force for a while, or has handlers that this process can't put back.
    let is_put_back = file.release >= backup.in_force.release && world.gateway.roles == ALL_ROLES;
    if is_away {
        world.database.cut();
    }
    world.database.restore();
    let lost = std::mem::replace(&mut world.ledger, backup);
    world.compared_by = Utc::now();
    world
        .ledger
        .first_events
        .entry(shop)
        .or_insert(world.events.len());
    if is_put_back {
        world.ledger.adopt(&file);
    }
    if is_away {
        if is_put_back {
            sending::send(world, PAID)?;
        }
        world.database.reconnect();
    }
    // With its connections open, a gateway needs a moment to notice.
    eventually(world.patience, || {
        let is_unaware = !is_away
            && starts(world)
                .iter()
                .zip(&before)
                .any(|(now, before)| now == before);
        Rule::Said.forbid(
            is_unaware,
            "a gateway does not notice that its database was restored",
            world.logs(),
        )?;
        let is_back = world
            .gateways()
            .all(|gateway| gateway.get("handlers").is_2xx());
        Rule::Said.forbid(
            !is_back,
            "a gateway does not use a restored database",
            world.logs(),
        )
    })?;
    world.database.outwait_repairing();
    if !is_put_back {
        deploying::put_in_force(world)?;
    }
    sending::send(world, PAID)?;
    sending::await_recording(world)?;
    // What it has sealed since must be readable by a process that never had its keys.
    if world.is_sealed {
        world.stop_all()?;
        deploying::start(world)?;
        eventually(world.patience, || invariants::kept(world))?;
        world.note("restarted after a restore");
    }
    let status = world.gateway.cli(&["status"]);
    let is_silent = status.code != 1 || !status.text.contains("lacks deliveries");
    Rule::Said.forbid(
        is_silent,
        "status does not say that deliveries were lost",
        status,
    )?;
    world.database.outwait_going_back();
    world.note("restored under a gateway");
    Ok(lost)
}

/// Runs a gateway with the same file on a copy of the database, while the real one spools.
pub(super) fn drill(world: &mut World, _: Values) -> Checked {
    buckets::adopt(world, &[])?;
    deploying::insist(world, &[])?;
    world.settle()?;
    let folder = tempfile::tempdir_in(world.folder.path().parent().unwrap()).unwrap();
    let mut copy = Database::new(folder.path());
    copy.load(&mut world.database);
    // It has no worker and no repair, because their calls would be the copy's own.
    let file = File {
        method: world.gateway.file.method.map(|_| "drill"),
        ..world.gateway.file.clone()
    };
    let mut drill = Gateway::new(folder.path().join("drill"), file, "ingest,operator");
    world.install_on(&copy, &drill, &drill.file);
    Rule::Said.forbid(
        !drill.start()?,
        "no gateway starts on a copy",
        drill.last_words(),
    )?;
    let copied = copy
        .look("select id::text from hookgate.deliveries")
        .unwrap();
    world.database.cut();
    (0..2).try_for_each(|_| sending::send(world, PAID))?;
    eventually(world.patience, || {
        let status = drill.cli(&["status"]);
        let is_silent = !["`intake.url`", "`archive.url`"]
            .iter()
            .all(|store| status.text.contains(store));
        Rule::Said.forbid(
            is_silent,
            "a copy does not say that the log and the archive are not its own",
            status,
        )
    })?;
    world.database.reconnect();
    sending::await_recording(world)?;
    let mut taken = copy
        .look("select id::text from hookgate.deliveries")
        .unwrap();
    taken.retain(|id| !copied.contains(id));
    Rule::Kept.forbid(
        !taken.is_empty(),
        "a copy of the database takes spooled requests",
        format!("{taken:?}"),
    )?;
    world.note("drilled");
    drill.stop()
}

/// Starts a process whose handler `app` takes fewer events, and which may read wrong types too. Ends it before any other
/// has restarted. What `app` misses meanwhile must reach it.
pub(super) fn rollout(world: &mut World, values: Values) -> Checked {
    world.stop_second()?;
    deploying::worker(world, &["on"])?;
    if world.gateway.file.is_narrow {
        deploying::widen(world)?;
    }
    deploying::insist(world, &[])?;
    world.settle()?;
    let own = world.gateway.file.clone();
    let release = own.release + u32::from(values[0] == "raised");
    let file = File {
        is_narrow: true,
        is_mistyped: values[2] == "mistyped",
        release,
        ..own
    };
    let mut new = Gateway::new(world.folder.path().join("second"), file, ALL_ROLES);
    world.install(&new, &new.file);
    Rule::Said.forbid(!new.start()?, "a valid file is refused", new.last_words())?;
    world.ledger.in_force = new.file.clone();
    world.second = Some(new);
    // The gateways take turns, so each receives one.
    let mut missed = Vec::new();
    for _ in 0..2 {
        let event = sending::shop_event(world, &["cus_1", "acct_10", "ok", "invoice.created"]);
        sending::deliver(world, &[event])?;
        missed.push(event);
    }
    world.settle()?;
    if values[1] == "killed" {
        world
            .second
            .take()
            .into_iter()
            .for_each(|mut new| new.kill());
        world.database.outwait_archiving();
        world.database.outwait_repairing();
    }
    world.stop_second()?;
    for event in missed {
        world.ledger.work.entry((event, "app")).or_default().is_owed = true;
    }
    world.note("rolled back under a gateway");
    Ok(())
}
