//! Lists the systems that are compared in each scenario that drains a backlog.

use std::path::Path;

use super::hookgate::{Handlers, Hookgate, Program};
use super::queues::{GRAPHILE, PG_BOSS, Queue, RIVER};
use super::race::{Entrant, Runs};
use super::stage::Stage;
use super::transaction::Statements;
use crate::tally::Expected;

/// Configures hookgate with a no-op handler and unordered jobs.
fn unordered(name: &'static str, stage: &Stage<'_>) -> Entrant {
    Entrant {
        name,
        backlog: "unordered".to_owned(),
        runs: Runs::Hookgate(Hookgate::idle_handler(stage.jobs, 0)),
    }
}

/// Hookgate with a handler that does nothing, for jobs spread over `keys` lanes.
fn in_lanes(name: &'static str, stage: &Stage<'_>, keys: usize) -> Entrant {
    let keys = keys.min(stage.jobs);
    Entrant {
        name,
        backlog: format!("lanes_{keys}"),
        runs: Runs::Hookgate(Hookgate::idle_handler(stage.jobs, keys)),
    }
}

fn queue(name: &'static str, queue: Queue) -> Entrant {
    Entrant {
        name,
        backlog: format!("{}_{}", name.replace('-', "_"), queue.queues),
        runs: Runs::Queue(queue),
    }
}

/// Adds the competing systems (`peers`) to the list. Smoke runs skip them to avoid installing them.
fn with_peers(stage: &Stage<'_>, mut entrants: Vec<Entrant>, peers: Vec<Entrant>) -> Vec<Entrant> {
    if !stage.smoke {
        entrants.extend(peers.into_iter().filter(|peer| stage.wants(peer.name)));
    }
    entrants
}

pub(crate) fn plain(stage: &Stage<'_>) -> Vec<Entrant> {
    with_peers(
        stage,
        vec![unordered("hookgate", stage)],
        vec![
            queue("graphile", GRAPHILE),
            queue("river", RIVER),
            queue("pg-boss", PG_BOSS),
        ],
    )
}

pub(crate) fn lanes(stage: &Stage<'_>, keys: usize) -> Vec<Entrant> {
    let peers = if keys == 200 {
        vec![queue("graphile", GRAPHILE.with_queues(keys))]
    } else {
        Vec::new()
    };
    with_peers(
        stage,
        vec![
            in_lanes("hookgate", stage, keys),
            unordered("unordered", stage),
        ],
        peers,
    )
}

/// Compares a normal backlog with a backlog that also has a blocked lane. The first job of that lane awaits a retry.
/// The lane has `blocked` jobs, and they are the oldest jobs in the queue.
pub(crate) fn blocked(stage: &Stage<'_>, blocked: usize) -> Vec<Entrant> {
    let free = in_lanes("unblocked", stage, 20_000);
    let behind = Hookgate {
        blocked,
        ..Hookgate::idle_handler(stage.jobs, 20_000.min(stage.jobs))
    };
    vec![
        Entrant {
            name: "hookgate",
            backlog: "blocked".to_owned(),
            runs: Runs::Hookgate(behind),
        },
        free,
    ]
}

/// Returns the systems for the scenario in which each job makes one small insert in its own transaction.
pub(crate) fn transaction(stage: &Stage<'_>) -> Vec<Entrant> {
    vec![
        doing(stage, "insert"),
        pgbench("pgbench", Statements::One),
        pgbench("pgbench-4", Statements::Four),
    ]
}

/// Compares jobs that fail once with jobs that don't.
pub(crate) fn retries(stage: &Stage<'_>) -> Vec<Entrant> {
    vec![doing(stage, "retry"), unordered("unordered", stage)]
}

/// The same insert, by a handler that takes many events in one transaction.
pub(crate) fn batches(stage: &Stage<'_>) -> Vec<Entrant> {
    vec![
        doing(stage, "insert-many"),
        pgbench("pgbench", Statements::One),
    ]
}

fn doing(stage: &Stage<'_>, work: &'static str) -> Entrant {
    let runs = Hookgate {
        handlers: Handlers::Rust { work, lanes: false },
        ..Hookgate::idle_handler(stage.jobs, 0)
    };
    Entrant {
        name: "hookgate",
        backlog: format!("for_{}", work.replace('-', "_")),
        runs: Runs::Hookgate(runs),
    }
}

fn pgbench(name: &'static str, statements: Statements) -> Entrant {
    Entrant {
        name,
        backlog: "to_do".to_owned(),
        runs: Runs::Pgbench(statements),
    }
}

/// Hookgate with one HTTP forward, and `events` for it.
pub(crate) fn plain_forward(stage: &Stage<'_>, events: usize) -> Hookgate {
    Hookgate {
        program: Program::Ours,
        handlers: Handlers::Forwards {
            count: 1,
            ordered: 0,
            places: Some(stage.places),
        },
        expected: Expected {
            events,
            keys: 0,
            handlers: 1,
            ordered: 0,
        },
        blocked: 0,
    }
}

/// Compares a forward whose script picks three fields with one that sends the body as it is.
pub(crate) fn transform(stage: &Stage<'_>) -> Vec<Entrant> {
    const SCRIPT: &str = "({ body }) => ({ body: { action: body.action, number: body.issue.number, title: body.issue.title } })";
    let plain = plain_forward(stage, stage.jobs);
    let scripted = Hookgate {
        handlers: Handlers::Scripted(SCRIPT),
        ..plain.clone()
    };
    let entrant = |name, runs| Entrant {
        name,
        backlog: format!("forward_{}", stage.jobs),
        runs: Runs::Hookgate(runs),
    };
    vec![entrant("hookgate", scripted), entrant("plain", plain)]
}

pub(crate) fn forward(stage: &Stage<'_>, baseline: Option<&Path>) -> Vec<Entrant> {
    let ours = plain_forward(stage, stage.jobs);
    let entrant = |name, backlog: &str, runs| Entrant {
        name,
        backlog: backlog.to_owned(),
        runs: Runs::Hookgate(runs),
    };
    let mut entrants = vec![entrant(
        "hookgate",
        &format!("forward_{}", stage.jobs),
        ours.clone(),
    )];
    if let Some(path) = baseline {
        // The other binary creates its own backlog, because its schema may differ.
        entrants.push(entrant(
            "baseline",
            "baseline",
            Hookgate {
                program: Program::Other(path.to_owned()),
                ..ours
            },
        ));
    }
    with_peers(
        stage,
        entrants,
        vec![Entrant {
            name: "qhook",
            backlog: "qhook".to_owned(),
            runs: Runs::Qhook,
        }],
    )
}
