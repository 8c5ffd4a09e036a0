//! `end-to-end`: the highest rate at which signed webhooks are received, deduplicated and forwarded with no backlog.

mod events;
mod stream;
mod system;
mod template;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hyper::Uri;
use sqlx::PgPool;

use super::outcome::{Outcome, Side, Spread};
use super::testbed::{Testbed, emptied_with};
use crate::BoxError;
use crate::payloads::Payloads;
use events::Events;
use stream::{Plan, Stream};
use system::{CUSTOMERS, System};

const NAME: &str = "end-to-end";
const UNIT: &str = "events/s";
/// The number of objects in `objects-200`. The other systems get as many objects as their plan has keys.
const BUSY_OBJECTS: usize = 200;
/// The number of events that are signed in advance. It is enough for 30,000 events a second.
const PRESIGNED: usize = 360_000;
/// Counts the lanes, the events that ran after a newer one, and the bodies that were known under another id.
const COUNT_ORDERING: &str = "\
    select (select count(*) from hookgate.lanes),
           (select count(*) from hookgate.attempts where out_of_order),
           (select count(*) from hookgate.deliveries where repeats is not null)";
/// Counts the events that `order = "latest"` did not forward because their key had a newer one.
const COUNT_SKIPPED: &str =
    "select count(*) from hookgate.attempts where outcome in ('superseded', 'stale')";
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

/// The systems, in the order of the first round. Those that are compared most closely run next to each other.
const SYSTEMS: [System; 11] = [
    System::Hookgate,
    System::Objects,
    System::River,
    System::BusyObjects,
    System::Floor,
    System::Grouped,
    System::Tenants,
    System::Endpoints,
    System::Latest,
    System::Express,
    System::Qhook,
];
const SMOKE_SYSTEMS: [System; 3] = [System::Hookgate, System::Objects, System::Floor];

/// The figures of one system in one round, by name.
type Figures = BTreeMap<&'static str, f64>;

const RATE: &str = "rate";
const OWN_CPU: &str = "own_cpu_us_per_event";
const POSTGRES_CPU: &str = "postgres_cpu_us_per_event";

/// Quotients besides those of each variant's rate: the name, the figure, the dividend and the divisor.
#[rustfmt::skip]
const QUOTIENTS: [(&str, &str, System, System); 5] = [
    ("default_to_river", RATE, System::Objects, System::River),
    ("default_to_floor_own_cpu", OWN_CPU, System::Objects, System::Floor),
    ("default_to_floor_postgres_cpu", POSTGRES_CPU, System::Objects, System::Floor),
    ("unordered_to_floor_own_cpu", OWN_CPU, System::Hookgate, System::Floor),
    ("unordered_to_floor_postgres_cpu", POSTGRES_CPU, System::Hookgate, System::Floor),
];

/// A system, the events that it gets, and its results so far.
struct Entrant {
    system: System,
    events: Arc<Events>,
    /// The figures of each round, or the error that ended the system's runs.
    rounds: Result<Vec<Figures>, String>,
}

impl Entrant {
    /// One figure's value in each round.
    fn values(&self, figure: &str) -> Vec<f64> {
        let rounds = self.rounds.iter().flatten();
        rounds
            .filter_map(|round| round.get(figure).copied())
            .collect()
    }

    /// The rates, and the median of every other figure.
    fn side(&self) -> Side {
        let rounds = match &self.rounds {
            Ok(rounds) => rounds,
            Err(error) => return Side::skipped(error.clone()),
        };
        let mut side = Side::rates(UNIT, self.values(RATE));
        for name in rounds.iter().take(1).flat_map(Figures::keys) {
            if *name != RATE {
                side.figure(name, Spread::new(self.values(name)).median);
            }
        }
        side
    }
}

/// Runs one system once.
async fn trial(
    system: System,
    testbed: &Testbed<'_>,
    events: &Arc<Events>,
    outcome: &mut Outcome,
) -> Result<Figures, BoxError> {
    let plan = if testbed.smoke { SMOKE } else { PLAN };
    // qhook deduplicates only by a value in the body, and drops the headers with GitHub's id and the event's number.
    let keeps_headers = system != System::Qhook;
    let stream = Stream::open(Plan {
        keys: if system == System::Tenants {
            CUSTOMERS
        } else {
            plan.keys
        },
        twice: if keeps_headers { plan.twice } else { 0 },
        ..plan
    })
    .await?;

    let (running, address, paths) = system
        .start(testbed, &stream.destination.to_string())
        .await?;
    sqlx::query("checkpoint")
        .execute(&testbed.postgres.pool)
        .await?;
    let paths = paths
        .iter()
        .map(|path| path.parse::<Uri>())
        .collect::<Result<Vec<_>, _>>()?;
    let processes = [
        running.pid().ok_or("the process has ended")?,
        testbed.postgres.pid().await?,
    ];
    let measured = stream
        .send(events, address, &paths, processes)
        .await
        .map_err(|error| running.failed(&format!("failed: {error}")))?;
    let [own_cpu, postgres_cpu] = measured.cpu_us_per_event;
    let mut figures = Figures::from([
        (RATE, measured.rate),
        (OWN_CPU, own_cpu),
        (POSTGRES_CPU, postgres_cpu),
    ]);

    let pool = testbed.connect(system.database()).await?;
    let count = system.count_unfinished();
    let left = emptied_with(&pool, count, 0, testbed.peers, Duration::from_millis(50))
        .await?
        .left;
    let mut skipped: i64 = 0;
    match system {
        System::Latest => {
            skipped = sqlx::query_scalar(COUNT_SKIPPED).fetch_one(&pool).await?;
            figures.insert("skipped_events", skipped as f64);
        }
        System::Objects | System::BusyObjects => {
            figures.extend(check_ordering(system, &pool, events, stream.sent(), outcome).await?);
        }
        _ => {}
    }
    pool.close().await;
    running.stop().await?;
    testbed.remove(system.database()).await?;

    let fault = (left > 0)
        .then(|| format!("left {left} jobs unfinished"))
        .or_else(|| stream.fault(keeps_headers, skipped.cast_unsigned()));
    match fault {
        fault if !system.is_peer() => {
            outcome.check(
                "every event is forwarded once",
                fault.is_none(),
                format!("{}: {}", system.name(), fault.unwrap_or_default()),
            );
            Ok(figures)
        }
        Some(fault) => Err(format!("it {fault}").into()),
        // On a busy machine, a smoke run may end before the first forward.
        None if measured.rate > 0.0 || testbed.smoke => Ok(figures),
        None => Err("it forwarded nothing in the measured time".into()),
    }
}

/// Checks that hookgate ordered the `sent` events by their objects, and that they looked like a provider's traffic.
async fn check_ordering(
    system: System,
    pool: &PgPool,
    events: &Events,
    sent: usize,
    outcome: &mut Outcome,
) -> Result<Figures, BoxError> {
    let (lanes, out_of_order, repeats): (i64, i64, i64) =
        sqlx::query_as(COUNT_ORDERING).fetch_one(pool).await?;
    let (name, objects) = (system.name(), events.objects_in(sent));

    outcome.check(
        "there is a lane for each object, within 1%",
        (lanes as f64 - objects as f64).abs() <= 0.01 * objects as f64,
        format!("{name}: {lanes} lanes for {objects} objects"),
    );
    // A sender that is delayed can be overtaken by the one with the object's next event.
    outcome.check(
        "at most 2% of the events are out of order",
        out_of_order as f64 <= 0.02 * sent as f64,
        format!("{name}: {out_of_order} of {sent} events"),
    );
    outcome.check(
        "no body is repeated under another id",
        repeats == 0,
        format!("{name}: {repeats} of {sent} events"),
    );

    Ok(Figures::from([
        ("lanes", lanes as f64),
        ("out_of_order_events", out_of_order as f64),
        ("without_object_percent", events.percent_without_object()),
    ]))
}

pub(super) async fn run(testbed: &Testbed<'_>, rounds: usize) -> Result<Outcome, BoxError> {
    let mut outcome = Outcome {
        name: NAME,
        ..Outcome::default()
    };
    let (payloads, systems, objects, presigned) = if testbed.smoke {
        (Payloads::Generated, &SMOKE_SYSTEMS[..], SMOKE.keys, 0)
    } else {
        (Payloads::Real, &SYSTEMS[..], PLAN.keys, PRESIGNED)
    };
    let payloads = match payloads.all().await {
        Ok(payloads) => payloads,
        Err(error) => {
            return Ok(Outcome {
                ours: Side::skipped(error.to_string()),
                ..outcome
            });
        }
    };

    let usual_events = Arc::new(Events::new(&payloads, objects, presigned)?);
    let mut entrants = Vec::new();
    for &system in systems {
        if system != System::Hookgate && !testbed.wants(system.name()) {
            continue;
        }
        let events = if system == System::BusyObjects {
            Arc::new(Events::new(&payloads, BUSY_OBJECTS, presigned)?)
        } else {
            Arc::clone(&usual_events)
        };
        entrants.push(Entrant {
            system,
            events,
            rounds: Ok(Vec::new()),
        });
    }

    for _ in 0..rounds {
        for entrant in &mut entrants {
            let Ok(results) = &mut entrant.rounds else {
                continue;
            };
            match trial(entrant.system, testbed, &entrant.events, &mut outcome).await {
                Ok(figures) => results.push(figures),
                Err(error) if entrant.system == System::Hookgate => return Err(error),
                Err(error) => {
                    if !entrant.system.needs_installing() {
                        let found = format!("{}: {error}", entrant.system.name());
                        outcome.check("it runs to its end", false, found);
                    }
                    entrant.rounds = Err(error.to_string());
                }
            }
        }
        // Reverse the order after each round, so that drift in the machine's speed does not favour one system.
        entrants.reverse();
    }

    summarize(&entrants, &mut outcome);
    Ok(outcome)
}

/// Adds every system's figures to the outcome, and the ratios and quotients of those that ran.
fn summarize(entrants: &[Entrant], outcome: &mut Outcome) {
    let find = |system: System| entrants.iter().find(|it| it.system == system);
    outcome.ours = find(System::Hookgate)
        .map(Entrant::side)
        .unwrap_or_default();

    let mut quotients = QUOTIENTS.to_vec();
    for entrant in entrants {
        let system = entrant.system;
        if system.is_peer() {
            outcome.add_peer(system.name(), entrant.side());
        } else if system != System::Hookgate {
            outcome.variants.insert(system.name(), entrant.side());
            quotients.push((system.name(), RATE, system, System::Hookgate));
        }
    }

    for (name, figure, dividend, divisor) in quotients {
        let values = |system: System| find(system).map(|it| it.values(figure)).unwrap_or_default();
        let rounds = values(dividend).into_iter().zip(values(divisor));
        let rounds: Vec<f64> = rounds
            .map(|(dividend, divisor)| dividend / divisor)
            .collect();
        if !rounds.is_empty() {
            outcome.quotients.insert(name, Spread::new(rounds));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::headlines::table;

    #[test]
    fn headlines_show_the_quotients_of_the_systems_that_ran() {
        let entrant = |system: System, rate: f64, cpu: f64| Entrant {
            system,
            events: Arc::new(Events::new(&[], 0, 0).unwrap()),
            rounds: Ok(vec![Figures::from([
                (RATE, rate),
                (OWN_CPU, cpu),
                (POSTGRES_CPU, cpu + 10.0),
            ])]),
        };
        let entrants = [
            entrant(System::Floor, 200.0, 10.0),
            entrant(System::River, 50.0, 90.0),
            entrant(System::Objects, 90.0, 40.0),
            entrant(System::Hookgate, 100.0, 30.0),
        ];
        let mut outcome = Outcome {
            name: NAME,
            ..Outcome::default()
        };
        summarize(&entrants, &mut outcome);

        assert_eq!(outcome.variants["objects-20k"].figures[OWN_CPU], 40.0);
        let table = table(&json!({"scenarios": [outcome]})).unwrap();
        let medians: Vec<&str> = table
            .lines()
            .skip(2)
            .filter_map(|line| Some(line.split(" | ").nth(1)?.split_once(" (")?.0))
            .collect();
        assert_eq!(
            medians,
            [
                "1.80", "2.00", "0.50", "0.90", "4.00", "2.50", "3.00", "2.00"
            ]
        );
    }
}
