//! Lists the systems that are compared in each scenario that drains a backlog.

use std::path::Path;

use super::hookgate::{Handlers, Hookgate, Program};
use super::queues::{GRAPHILE, PG_BOSS, Queue, RIVER};
use super::race::{Competitor, Runs};
use super::testbed::Testbed;
use super::transaction::Statements;
use crate::tally::Expected;

/// Configures hookgate with a no-op handler and unordered jobs.
fn unordered(name: &'static str, testbed: &Testbed<'_>) -> Competitor {
    Competitor {
        name,
        backlog: "unordered".to_owned(),
        runs: Runs::Hookgate(Hookgate::idle_handler(testbed.jobs, 0)),
    }
}

/// Hookgate with a handler that does nothing, for jobs spread over `keys` lanes.
fn in_lanes(name: &'static str, testbed: &Testbed<'_>, keys: usize) -> Competitor {
    let keys = keys.min(testbed.jobs);
    Competitor {
        name,
        backlog: format!("lanes_{keys}"),
        runs: Runs::Hookgate(Hookgate::idle_handler(testbed.jobs, keys)),
    }
}

fn queue(name: &'static str, queue: Queue) -> Competitor {
    Competitor {
        name,
        backlog: format!("{}_{}", name.replace('-', "_"), queue.queues),
        runs: Runs::Queue(queue),
    }
}

/// Adds the competing systems (`peers`) to the list. Smoke runs skip them to avoid installing them.
fn with_peers(
    testbed: &Testbed<'_>,
    mut entrants: Vec<Competitor>,
    peers: Vec<Competitor>,
) -> Vec<Competitor> {
    if !testbed.smoke {
        entrants.extend(peers.into_iter().filter(|peer| testbed.wants(peer.name)));
    }
    entrants
}

pub(crate) fn plain(testbed: &Testbed<'_>) -> Vec<Competitor> {
    with_peers(
        testbed,
        vec![unordered("hookgate", testbed)],
        vec![
            queue("graphile", GRAPHILE),
            queue("river", RIVER),
            queue("pg-boss", PG_BOSS),
        ],
    )
}

pub(crate) fn lanes(testbed: &Testbed<'_>, keys: usize) -> Vec<Competitor> {
    let peers = if keys == 200 {
        vec![queue("graphile", GRAPHILE.with_queues(keys))]
    } else {
        Vec::new()
    };
    with_peers(
        testbed,
        vec![
            in_lanes("hookgate", testbed, keys),
            unordered("unordered", testbed),
        ],
        peers,
    )
}

/// Compares a normal backlog with a backlog that also has a blocked lane. The first job of that lane awaits a retry.
/// The lane has `blocked` jobs, and they are the oldest jobs in the queue.
pub(crate) fn blocked(testbed: &Testbed<'_>, blocked: usize) -> Vec<Competitor> {
    let free = in_lanes("unblocked", testbed, 20_000);
    let behind = Hookgate {
        blocked,
        ..Hookgate::idle_handler(testbed.jobs, 20_000.min(testbed.jobs))
    };
    vec![
        Competitor {
            name: "hookgate",
            backlog: "blocked".to_owned(),
            runs: Runs::Hookgate(behind),
        },
        free,
    ]
}

/// Returns the systems for the scenario in which each job makes one small insert in its own transaction.
pub(crate) fn transaction(testbed: &Testbed<'_>) -> Vec<Competitor> {
    vec![
        doing(testbed, "insert"),
        pgbench("pgbench", Statements::One),
        pgbench("pgbench-4", Statements::Four),
    ]
}

/// Compares jobs that fail once with jobs that don't.
pub(crate) fn retries(testbed: &Testbed<'_>) -> Vec<Competitor> {
    vec![doing(testbed, "retry"), unordered("unordered", testbed)]
}

/// The same insert, by a handler that takes many events in one transaction.
pub(crate) fn batches(testbed: &Testbed<'_>) -> Vec<Competitor> {
    vec![
        doing(testbed, "insert-many"),
        pgbench("pgbench", Statements::One),
    ]
}

fn doing(testbed: &Testbed<'_>, work: &'static str) -> Competitor {
    let runs = Hookgate {
        handlers: Handlers::Rust { work, lanes: false },
        ..Hookgate::idle_handler(testbed.jobs, 0)
    };
    Competitor {
        name: "hookgate",
        backlog: format!("for_{}", work.replace('-', "_")),
        runs: Runs::Hookgate(runs),
    }
}

fn pgbench(name: &'static str, statements: Statements) -> Competitor {
    Competitor {
        name,
        backlog: "to_do".to_owned(),
        runs: Runs::Pgbench(statements),
    }
}

/// Hookgate with one HTTP forward, and `events` for it.
pub(crate) fn plain_forward(testbed: &Testbed<'_>, events: usize) -> Hookgate {
    Hookgate {
        program: Program::Ours,
        handlers: Handlers::Forwards {
            count: 1,
            ordered: 0,
            places: Some(testbed.places),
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
pub(crate) fn transform(testbed: &Testbed<'_>) -> Vec<Competitor> {
    const SCRIPT: &str = "({ body }) => ({ body: { action: body.action, number: body.issue.number, title: body.issue.title } })";
    let plain = plain_forward(testbed, testbed.jobs);
    let scripted = Hookgate {
        handlers: Handlers::Scripted(SCRIPT),
        ..plain.clone()
    };
    let entrant = |name, runs| Competitor {
        name,
        backlog: format!("forward_{}", testbed.jobs),
        runs: Runs::Hookgate(runs),
    };
    vec![entrant("hookgate", scripted), entrant("plain", plain)]
}

pub(crate) fn forward(testbed: &Testbed<'_>, baseline: Option<&Path>) -> Vec<Competitor> {
    let ours = plain_forward(testbed, testbed.jobs);
    let entrant = |name, backlog: &str, runs| Competitor {
        name,
        backlog: backlog.to_owned(),
        runs: Runs::Hookgate(runs),
    };
    let mut entrants = vec![entrant(
        "hookgate",
        &format!("forward_{}", testbed.jobs),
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
        testbed,
        entrants,
        vec![Competitor {
            name: "qhook",
            backlog: "qhook".to_owned(),
            runs: Runs::Qhook,
        }],
    )
}
