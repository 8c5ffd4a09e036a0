//! The rules that hold after every step. A rule about one command's own answer, such as its plan, is checked by the
//! action that runs the command.

use serde_json::{Value, json};

use crate::database::Row;
use crate::destination::{Call, Fate};
use crate::fault::{Checked, Rule, eventually};
use crate::file::SKIPPED_KEY;
use crate::ledger::{Place, Source};
use crate::wire::{command_state, content, events_in, query_content};
use crate::world::World;

pub(crate) fn check(world: &mut World) -> Checked {
    let patience = world.patience;
    // A call can't be taken back, so a wrong one fails at once. What the gateway shows may lag, and gets time.
    rows(world)?;
    for call in world
        .queue
        .as_mut()
        .map(|queue| crate::RUNTIME.block_on(queue.take()))
        .unwrap_or_default()
    {
        world.destination.record(call);
        world.note("queued");
    }
    calls(world)?;
    eventually(patience, || routing_is_as_said(world))?;
    eventually(patience, || kept(world))?;
    eventually(patience, || archived(world))?;
    eventually(patience, || reached_or_named(world))?;
    eventually(patience, || no_effect_is_called_failed(world))?;
    eventually(patience, || {
        calls(world).map_or_else(
            |fault| Ok(Err(fault)),
            |()| listener_missed_nothing(world).map(Ok),
        )
    })?
}

/// Takes each new write to a table for a call. So a second row breaks the rule of one key, and a row may be rewritten
/// only by force.
fn rows(world: &mut World) -> Checked {
    for handler in ["shop_rows", "feed_rows"] {
        for Row {
            key,
            written_in,
            text,
        } in world.database.rows(handler)
        {
            let events = events_in(&text);
            Rule::Reached.forbid(
                events.len() != 1,
                "a row does not hold exactly one event",
                &text,
            )?;
            let task = (handler, world.events[events[0]].sent_to, events.clone());
            if world.writes.insert((key.clone(), written_in)) {
                world.destination.record(Call {
                    handler: handler.to_owned(),
                    key,
                    events,
                    text,
                    fate: Fate::Ok,
                });
                world.note("rows written");
            } else if world.keys.get(&task) == Some(&key)
                && let Some(work) = world
                    .ledger
                    .work
                    .get_mut(&(events[0], handler))
                    .filter(|work| work.effects == 0)
            {
                // The row has outlived a restore. The job that runs again finds it, and writes nothing.
                work.effects = 1;
                world.note("rows outlived a restore");
            }
        }
    }
    Ok(())
}

/// Checks the handlers' new calls, and enters them in the ledger.
fn calls(world: &mut World) -> Checked {
    if world.may_catch_up() {
        let of_shop = world
            .ledger
            .recorded
            .keys()
            .filter(|event| world.events[**event].source == Source::Shop);
        world.ledger.missed.extend(of_shop);
    }
    for call in world.destination.take() {
        Rule::Reached.forbid(
            call.events.is_empty(),
            "a handler gets an event without its content",
            &call.text,
        )?;
        if call.handler == "listen" {
            world
                .listener
                .iter_mut()
                .for_each(|listener| listener.seen.extend(&call.events));
            world.note("listened");
            continue;
        }
        for event in &call.events {
            if call.handler == "app"
                && !world.ledger.in_force.is_narrow
                && world.ledger.missed.contains(event)
            {
                world.ledger.work.entry((*event, "app")).or_default();
            }
            let handler = is_expected(world, &call, *event)?;
            one_key(world, &call, handler)?;
            if matches!(call.fate, Fate::Ok | Fate::Lost) {
                in_order(world, handler, *event)?;
                takes_effect(world, &call, handler, *event)?;
            }
        }
    }
    Ok(())
}

fn is_expected(world: &World, call: &Call, event: usize) -> Checked<&'static str> {
    let (ledger, about) = (&world.ledger, format!("{} got event {event}", call.handler));
    let mut subscribed = ledger
        .work
        .keys()
        .filter(|(of, handler)| *of == event && *handler == call.handler);
    let (_, handler) = subscribed
        .next()
        .ok_or_else(|| Rule::Said.broken("a handler gets what it should not", &about))?;
    Rule::Plan.forbid(
        ledger.is_paused(handler, &world.events[event]),
        "paused work runs",
        &about,
    )?;
    Rule::Plan.forbid(
        ledger.request_of(event).place == Place::Erased,
        "erased content is passed on",
        &about,
    )?;
    let lacks_query = world.events[event].has_query && !call.text.contains(&query_content(event));
    Rule::Reached.forbid(
        lacks_query,
        "a handler gets an event without its query",
        &call.text,
    )?;
    let tenant = world.events[event].tenant();
    let named = call
        .text
        .lines()
        .find_map(|line| line.strip_prefix("hookgate-tenant: "));
    Rule::Said.forbid(
        *handler == "feeds" && named != tenant,
        "a handler gets the wrong tenant",
        &call.text,
    )?;
    let is_shaped = call.events.len() == 1
        && !call.text.split(['\n', ',']).any(|line| {
            !line.trim_start_matches('"').starts_with("hookgate-tenant")
                && line.contains(world.events[event].key)
        });
    Rule::Said.forbid(
        *handler == "digest" && !is_shaped,
        "more is sent than a script returned",
        &call.text,
    )?;
    Ok(handler)
}

fn one_key(world: &mut World, call: &Call, handler: &'static str) -> Checked {
    let task = (
        handler,
        world.events[call.events[0]].sent_to,
        call.events.clone(),
    );
    let key = world
        .keys
        .entry(task.clone())
        .or_insert_with(|| call.key.clone());
    Rule::OneKey.forbid(
        *key != call.key,
        "one event has two keys",
        format!("{task:?}: {key}, then {}", call.key),
    )?;
    let first = world
        .tasks
        .entry(call.key.clone())
        .or_insert_with(|| task.clone());
    let differs = (first.0, &first.2) != (task.0, &task.2);
    Rule::OneKey.forbid(
        differs,
        "different work shares a key",
        format!("{first:?} and {task:?}"),
    )
}

fn takes_effect(world: &mut World, call: &Call, handler: &'static str, event: usize) -> Checked {
    let work = world.ledger.work.entry((event, handler)).or_default();
    let (is_extra, about) = (
        work.effects > work.repeats,
        format!("{handler} got event {event}"),
    );
    Rule::Uncertain.forbid(
        is_extra && work.is_uncertain,
        "an uncertain call is repeated without approval",
        &about,
    )?;
    Rule::OneKey.forbid(is_extra, "finished work runs again unasked", &about)?;
    let digits = |rest: &str| {
        rest.split(|it: char| !it.is_ascii_digit())
            .find_map(|it| it.parse().ok())
    };
    let run = call
        .text
        .split_once("hookgate-run")
        .and_then(|(_, rest)| digits(rest))
        .unwrap_or(0);
    let is_http = ["app", "mirror", "feeds", "digest"].contains(&handler)
        || handler == "books" && world.queue.is_none();
    let is_dropped = is_http && work.effects > 0 && run == work.run;
    Rule::Reached.forbid(
        is_dropped,
        "an application would take a forced replay for a retry",
        &about,
    )?;
    work.run = run;
    let is_unapproved =
        handler == "refund" && world.events[event].is_large && work.effects >= work.approvals;
    Rule::Plan.forbid(is_unapproved, "work runs without its approval", &about)?;
    (work.effects, work.is_uncertain) = (work.effects + 1, call.fate == Fate::Lost);
    world.note("effects");
    if handler == "program" {
        world.note("programs run");
    }
    Ok(())
}

fn in_order(world: &mut World, handler: &'static str, event: usize) -> Checked {
    let (ledger, lane) = (&world.ledger, world.events[event].lane(handler));
    if lane.is_none()
        || ledger.work[&(event, handler)].is_forced
        || ledger.request_of(event).is_unplaced
    {
        return Ok(());
    }
    let in_lane = ledger
        .work
        .iter()
        .filter(|((other, of), _)| *of == handler && world.events[*other].lane(of) == lane);
    let mut is_overtaken = false;
    for ((other, _), work) in
        in_lane.filter(|((other, _), _)| !ledger.request_of(*other).is_unplaced)
    {
        let about = format!("{handler} got event {event}, in the lane of event {other}");
        let (is_later, is_earlier) = (
            ledger.is_later(*other, event),
            ledger.is_later(event, *other),
        );
        is_overtaken |= is_later && work.effects > 0;
        let overrides = handler == "mirror" && is_later && work.effects > 0;
        Rule::Order.forbid(overrides, "an older event overrides a newer one", &about)?;
        let waits =
            is_earlier && work.is_owed && work.effects == 0 && !ledger.request_of(*other).is_late;
        Rule::Order.forbid(
            handler == "books" && waits,
            "a halting lane passes over an event",
            &about,
        )?;
    }
    if is_overtaken {
        let jobs = world
            .gateway
            .get(&format!("deliveries/{}/jobs", ledger.request_of(event).id));
        let is_marked = jobs
            .items()
            .iter()
            .any(|job| job["handler"] == handler && job["out_of_order"] == true);
        // A 404 means that the delivery has expired since it ran, which `kept` judges.
        Rule::Order.forbid(
            !is_marked && jobs.code != 404,
            "an overtaken event is not marked out_of_order",
            jobs,
        )?;
        world.note("marked out of order");
    }
    Ok(())
}

fn routing_is_as_said(world: &World) -> Checked {
    let (handlers, in_force) = (world.gateway.get("handlers"), &world.ledger.in_force);
    let app = handlers
        .items()
        .iter()
        .find(|handler| handler["name"] == "app")
        .unwrap_or(&Value::Null);
    let differs = app["events"] != json!([in_force.app_events()]);
    Rule::Said.forbid(
        differs,
        "what is in force is not what was said",
        format!("{in_force:?}, but {app}"),
    )?;
    for gateway in world.gateways().filter(|gateway| !gateway.file.is_bare) {
        if (gateway.file.is_narrow, gateway.file.shop) != (in_force.is_narrow, in_force.shop) {
            let status = gateway.cli(&["status"]);
            let is_silent = !status.text.contains("is not active");
            Rule::Said.forbid(
                is_silent,
                "status does not say that the file is not in force",
                status,
            )?;
        }
    }
    Ok(())
}

pub(crate) fn kept(world: &mut World) -> Checked {
    for index in 0..world.ledger.requests.len() {
        let request = world.ledger.requests[index].clone();
        let shown = match request.place {
            Place::Stored => world.gateway.get(&format!("deliveries/{}", request.id)),
            Place::Quarantined => world.gateway.get(&format!("refusals/{}", request.id)),
            Place::Erased | Place::Expired | Place::Archived | Place::Dropped => continue,
        };
        let is_held = world.ledger.is_held(index, &world.events);
        let is_old = request.hours_old >= world.ledger.days_kept * 24 && !request.is_restored;
        let can_go = !is_held && (is_old || request.is_wanted_erased);
        if request
            .events
            .iter()
            .all(|event| shown.text.contains(&content(*event)))
        {
            world.ledger.requests[index].could_go = can_go;
            continue;
        }
        let what = match request.place {
            _ if is_held => "a request under a legal hold is gone",
            Place::Quarantined => "a quarantined request is gone",
            _ => "an acknowledged request is gone",
        };
        let about = format!(
            "{request:?}, kept for {} days: {shown}",
            world.ledger.days_kept
        );
        let is_gone = shown.code == 404 || !shown.json["erased_at"].is_null();
        Rule::Kept.forbid(!is_gone || !(can_go || request.could_go), what, about)?;
        if world.bucket.is_some() && request.place == Place::Stored && shown.code == 404 {
            world.ledger.remove(index, Place::Archived);
            world.note("archived");
            continue;
        }
        world.ledger.remove(
            index,
            if is_old {
                Place::Expired
            } else {
                Place::Erased
            },
        );
        world.note(if is_old {
            "expired"
        } else {
            "erased by a second search"
        });
    }
    Ok(())
}

/// The archive has every request that has left the database, whole and once, and nothing unfinished.
pub(crate) fn archived(world: &mut World) -> Checked {
    let Some(bucket) = &world.bucket else {
        return Ok(());
    };
    let (lines, names) = (bucket.lines(), bucket.archive());
    for line in &lines {
        let is_doubled = lines.iter().filter(|other| other.id == line.id).count() > 1;
        Rule::Kept.forbid(
            is_doubled,
            "the archive has a request twice",
            format!("{line:?}"),
        )?;
        let is_described = names.contains(&line.object.replace(".ndjson.zst", ".manifest.json"));
        Rule::Kept.forbid(
            !is_described,
            "an archived object has no manifest",
            &line.object,
        )?;
        let is_erased = world
            .ledger
            .requests
            .iter()
            .any(|it| it.id == line.id && it.place == Place::Erased);
        Rule::Said.forbid(
            is_erased && !line.events.is_empty(),
            "erased content is in the archive",
            format!("{line:?}"),
        )?;
    }
    for index in world.ledger.indexes(Place::Archived) {
        let request = &world.ledger.requests[index];
        let line = lines.iter().find(|line| line.id == request.id);
        if line.is_some_and(|line| {
            request
                .events
                .iter()
                .all(|event| line.events.contains(event))
        }) {
            world.ledger.requests[index].could_go =
                request.is_wanted_erased && !world.ledger.is_held(index, &world.events);
            continue;
        }
        let is_erased = line.is_some() && request.is_wanted_erased;
        let may_be = request.could_go || !world.ledger.is_held(index, &world.events);
        Rule::Kept.forbid(
            !(is_erased && may_be),
            "an expired request is not in the archive",
            format!("{request:?}"),
        )?;
        world.ledger.remove(index, Place::Erased);
    }
    Ok(())
}

pub(crate) fn is_unfinished(job: &Value) -> bool {
    ["ready", "running", "waiting", "held"]
        .iter()
        .any(|state| job["state"] == *state)
}

/// An event that has not reached a handler must have a job that waits or is dead, and `status` must name the handler.
/// What a script skips on purpose need only be shown as skipped.
fn reached_or_named(world: &mut World) -> Checked {
    let (mut to_name, mut has_skips) = (Vec::new(), false);
    for (event, handler) in world.ledger.open(&world.events) {
        let request = world.ledger.request_of(event);
        let jobs = world
            .gateway
            .get(&format!("deliveries/{}/jobs", request.id));
        let is_open = |job: &Value| {
            job["handler"] == handler && (is_unfinished(job) || job["state"] == "dead")
        };
        let is_skipped = |job: &Value| job["handler"] == handler && job["state"] == "skipped";
        if world.events[event].key == SKIPPED_KEY && jobs.items().iter().any(is_skipped) {
            has_skips = true;
            continue;
        }
        if !jobs.items().iter().any(is_open) {
            kept(world)?;
            return Err(Rule::Reached.broken(
                "an event neither arrives nor waits",
                format!("{event}, {handler}: {jobs}"),
            ));
        }
        // Without a worker, a job that has only just come is no reason for alarm.
        if world.worker().is_some() || request.hours_old > 0 {
            to_name.push(handler);
        }
    }
    if has_skips {
        world.note("skipped by a script");
    }
    if !to_name.is_empty() {
        let status = world.gateway.cli(&["status"]);
        // Paused and retried jobs are notices, which don't change the exit code.
        let is_expected = ["A pause is active", "paused in handler", "is retrying"]
            .iter()
            .any(|it| status.text.contains(it));
        let is_silent = (status.code != 1 && !is_expected)
            || !to_name.iter().all(|handler| status.text.contains(handler));
        Rule::Said.forbid(
            is_silent,
            "status does not name work that is stuck",
            format!("{to_name:?}: {status}"),
        )?;
        world.note("status was red");
    }
    Ok(())
}

fn no_effect_is_called_failed(world: &World) -> Checked {
    for ((event, handler), work) in &world.ledger.work {
        if world.events[*event].source == Source::Pay && *handler == "charge" && work.effects > 0 {
            let state = world.gateway.send(&command_state(&world.events[*event]));
            Rule::Uncertain.forbid(
                state.json["state"] == "failed",
                "a command that charged is called failed",
                &state,
            )?;
            let is_unproven = work.is_uncertain && state.json["state"] == "completed";
            Rule::Uncertain.forbid(
                is_unproven,
                "an uncertain command is called completed",
                &state,
            )?;
        }
    }
    Ok(())
}

fn listener_missed_nothing(world: &World) -> Checked {
    let Some(listener) = &world.listener else {
        return Ok(());
    };
    let is_due = |event: &&usize| {
        world.events[**event].sent_to == listener.source
            && world.ledger.request_of(**event).place == Place::Stored
    };
    // A request that can expire may be gone before the reader asks for it.
    let due = world
        .ledger
        .recorded
        .keys()
        .filter(is_due)
        .filter(|event| !world.ledger.request_of(**event).could_go);
    let missed: Vec<_> = due.filter(|event| !listener.seen.contains(event)).collect();
    Rule::Order.forbid(
        !missed.is_empty(),
        "a reader that follows a cursor misses an event",
        format!("{missed:?}"),
    )
}
