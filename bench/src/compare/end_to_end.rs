//! `end-to-end`: the highest rate at which signed webhooks are received, deduplicated and forwarded with no backlog.

mod stream;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::hookgate::{Handlers, UNFINISHED};
use super::outcome::{Outcome, Side, Spread};
use super::testbed::{Testbed, emptied_with};
use super::{drains, qhook, queues};
use crate::BoxError;
use crate::load::{HOOKGATE, Signed};
use crate::payloads::Payloads;
use crate::runner::Runner;
use crate::tally::KEY;
use stream::{CONNECTIONS, Plan, Stream};

const NAME: &str = "end-to-end";
const UNIT: &str = "events/s";
const DATABASE: &str = "leg";
/// The window has room for twice what graphile-worker fetches at once.
const PLAN: Plan = Plan {
    window: 1000,
    keys: 20_000,
    twice: 20,
    warming: Duration::from_secs(4),
    length: Duration::from_secs(8),
};
const SMOKE: Plan = Plan {
    window: 100,
    keys: 20,
    twice: 20,
    warming: Duration::ZERO,
    length: Duration::from_millis(500),
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum System {
    Hookgate,
    /// Hookgate with 20,000 ordering keys, so that an event finds its lane idle.
    Lanes,
    /// Hookgate with 200 ordering keys.
    BusyLanes,
    Express,
    /// Express with group commit.
    Grouped,
    /// A receiver in Go with group commit, and River.
    River,
    Qhook,
}

impl System {
    fn name(self) -> &'static str {
        match self {
            Self::Hookgate => "hookgate",
            Self::Lanes => "lanes-20k",
            Self::BusyLanes => "lanes-200",
            Self::River => "river",
            Self::Express => "express",
            Self::Grouped => "grouped",
            Self::Qhook => "qhook",
        }
    }

    /// The path that takes webhooks, and the query that counts unfinished jobs.
    fn path_and_count(self) -> (&'static str, &'static str) {
        match self {
            Self::Hookgate | Self::Lanes | Self::BusyLanes => (HOOKGATE, UNFINISHED),
            Self::River => (HOOKGATE, queues::RIVER.unfinished),
            Self::Express | Self::Grouped => (HOOKGATE, queues::GRAPHILE.unfinished),
            Self::Qhook => (qhook::PATH, qhook::UNFINISHED),
        }
    }

    /// Starts the system on a new database. It forwards to the address `to`.
    async fn start(
        self,
        testbed: &Testbed<'_>,
        to: &str,
    ) -> Result<(Runner, SocketAddr), BoxError> {
        match self {
            Self::Hookgate | Self::Lanes | Self::BusyLanes => {
                let mut gateway = drains::plain_forward(testbed, 0);
                if self != Self::Hookgate {
                    gateway.handlers = Handlers::Elsewhere(format!(
                        "to = 'http://{to}/0'\nsign = 'none'\norder = 'lane'\nordering_key = ['header:{KEY}']"
                    ));
                }
                gateway.declare(testbed, DATABASE).await?;
                let (runner, at) = gateway
                    .start_gateway(testbed, DATABASE, r#"["ingest", "worker"]"#, Some(to))
                    .await?;
                Ok((
                    runner,
                    at.ingest.ok_or("the gateway has no ingest listener")?,
                ))
            }
            Self::Express | Self::Grouped => {
                queues::start_receiver("express.mjs", testbed, DATABASE, to, self == Self::Grouped)
                    .await
            }
            Self::River => queues::start_receiver("river", testbed, DATABASE, to, true).await,
            Self::Qhook => qhook::start_forwarding(testbed, DATABASE, to, CONNECTIONS).await,
        }
    }
}

/// Runs one system, and returns its rate.
async fn trial(
    system: System,
    testbed: &Testbed<'_>,
    signed: &Arc<Signed>,
    outcome: &mut Outcome,
) -> Result<f64, BoxError> {
    let plan = if testbed.smoke { SMOKE } else { PLAN };
    // qhook deduplicates only by a value in the body, and drops the headers with GitHub's id and the event's number.
    let keeps_headers = system != System::Qhook;
    let keys = if system == System::BusyLanes {
        200
    } else {
        plan.keys
    };
    let stream = Stream::open(Plan {
        keys,
        twice: if keeps_headers { plan.twice } else { 0 },
        ..plan
    })
    .await?;
    let (running, address) = system
        .start(testbed, &stream.destination.to_string())
        .await?;
    sqlx::query("checkpoint")
        .execute(&testbed.postgres.pool)
        .await?;
    let (path, count) = system.path_and_count();
    let rate = stream
        .send(signed, address, path)
        .await
        .map_err(|error| running.failed(&format!("failed: {error}")))?;
    let pool = testbed.connect(DATABASE).await?;
    let left = emptied_with(&pool, count, 0, testbed.peers, Duration::from_millis(50))
        .await?
        .left;
    pool.close().await;
    running.stop().await?;
    testbed.remove(DATABASE).await?;
    let fault = (left > 0)
        .then(|| format!("left {left} jobs unfinished"))
        .or_else(|| stream.fault(keeps_headers));
    match (system, fault) {
        (System::Hookgate | System::Lanes | System::BusyLanes, fault) => {
            outcome.check(
                "every event is forwarded once",
                fault.is_none(),
                fault.unwrap_or_default(),
            );
            Ok(rate)
        }
        (_, Some(fault)) => Err(format!("it {fault}").into()),
        (_, None) if rate > 0.0 => Ok(rate),
        (_, None) => Err("it forwarded nothing in the measured time".into()),
    }
}

pub(super) async fn run(testbed: &Testbed<'_>, rounds: usize) -> Result<Outcome, BoxError> {
    let mut outcome = Outcome {
        name: NAME,
        ..Outcome::default()
    };
    let payloads = if testbed.smoke {
        Payloads::Generated
    } else {
        Payloads::Real
    };
    let signed = match payloads.all().await {
        Ok(payloads) => Arc::new(Signed::from_payloads(payloads)?),
        Err(error) => {
            return Ok(Outcome {
                ours: Side::skipped(error.to_string()),
                ..outcome
            });
        }
    };
    let systems: &[System] = if testbed.smoke {
        &[System::Hookgate]
    } else {
        &[
            System::Hookgate,
            System::Grouped,
            System::Lanes,
            System::BusyLanes,
            System::River,
            System::Express,
            System::Qhook,
        ]
    };
    let systems: Vec<_> = systems
        .iter()
        .copied()
        .filter(|it| *it == System::Hookgate || testbed.wants(it.name()))
        .collect();
    let mut results: Vec<Result<Vec<f64>, String>> = vec![Ok(Vec::new()); systems.len()];
    for round in 0..rounds {
        for turn in 0..systems.len() {
            // Reverse the order in every other round, so that drift in the machine's speed does not favour one system.
            let at = if round % 2 == 0 {
                turn
            } else {
                systems.len() - 1 - turn
            };
            let Ok(rates) = &mut results[at] else {
                continue;
            };
            match trial(systems[at], testbed, &signed, &mut outcome).await {
                Ok(rate) => rates.push(rate),
                Err(error) if at == 0 => return Err(error),
                Err(error) => results[at] = Err(error.to_string()),
            }
        }
    }
    let unordered = results[0].clone()?;
    for (system, rates) in systems.iter().zip(results) {
        if let (System::Lanes | System::BusyLanes, Ok(rates)) = (system, &rates) {
            let shares = rates
                .iter()
                .zip(&unordered)
                .map(|(lanes, unordered)| lanes / unordered)
                .collect();
            outcome.quotients.insert(system.name(), Spread::new(shares));
            continue;
        }
        let side = rates.map_or_else(Side::skipped, |rates| Side::rates(UNIT, rates));
        if *system == System::Hookgate {
            outcome.ours = side;
        } else {
            outcome.add_peer(system.name(), side);
        }
    }
    Ok(outcome)
}
