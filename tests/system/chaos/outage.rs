//! The outage drill: the database is killed and stays down for a while, once without the intake log and once with it.
//!
//! Like GitHub, the provider sends each event only once. The events of a key are sent one after another, and always to
//! the same gateway. The drill checks:
//!
//! - Without the log, every answer is a 2xx or a 503. With the log, every answer is a 2xx.
//! - Every acknowledged event is recorded, and reaches its destination once, in the order sent.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use crate::destination::Destination;
use crate::events::{Event, Kind};
use crate::fleet::Fleet;
use crate::ledger::Ledger;
use crate::support::server::{Database, Stop};
use crate::verdict;

const KEYS: u64 = 25;
/// The request timeout. It is longer than real providers' timeouts, so that the test can tell a late response from no
/// response.
const TIME_LIMIT: Duration = Duration::from_secs(30);

/// The settings of the outage drill. `lasts` is how long events are sent. `away` is how long the database is down, in
/// the middle of that time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Drill {
    lasts: Duration,
    away: Duration,
    events_a_second: f64,
}

/// An event that was sent, and its answer.
struct Sent {
    event: Event,
    status: Option<u16>,
    outcome: String,
    took: Duration,
}

impl Drill {
    pub(crate) fn of_environment() -> Self {
        let minutes = std::env::var("HOOKGATE_OUTAGE_MINUTES")
            .ok()
            .map(|text| text.parse::<f64>().expect("a number"));
        let lasts = minutes.map_or(Duration::from_secs(14), |minutes| {
            Duration::from_secs_f64(minutes * 60.0)
        });
        Self {
            lasts,
            away: lasts.mul_f64(0.3),
            events_a_second: 50.0,
        }
    }

    /// Runs the drill twice, first without and then with the intake log. Returns a message for each failed check.
    pub(crate) async fn run(self, folder: &Path) -> Vec<String> {
        let mut complaints = Vec::new();
        for with_log in [false, true] {
            let folder = folder.join(if with_log { "with-log" } else { "without-log" });
            std::fs::create_dir(&folder).expect("make a folder");
            println!(
                "the outage drill {} the intake log: {} s, {} of them without a database",
                if with_log { "with" } else { "without" },
                self.lasts.as_secs(),
                self.away.as_secs()
            );
            complaints.extend(self.half(&folder, with_log).await);
        }
        complaints
    }

    async fn half(self, folder: &Path, with_log: bool) -> Vec<String> {
        let ledger = Arc::new(Ledger::default());
        let database = Database::start(&folder.join("postgres")).await;
        let destination = Destination::start(0).await;
        destination.calm_down();
        let configuration = |n: usize| {
            let log = format!(
                "[intake]\nlog = \"local\"\nfolder = {:?}\n",
                folder.join(format!("intake-{n}"))
            );
            let log = if with_log { log } else { String::new() };
            format!(
                "{log}{}order = \"lane\"\n",
                crate::fleet::configuration(&destination.url())
            )
        };
        let fleet =
            Arc::new(Fleet::start(folder, &database, configuration, Arc::clone(&ledger)).await);

        let began = Instant::now();
        let mut keys = JoinSet::new();
        for key in 0..KEYS {
            keys.spawn(send(Arc::clone(&fleet), key, self, began));
        }
        tokio::time::sleep((self.lasts - self.away) / 2).await;
        database.restart(Stop::Kill, self.away).await;
        let sent: Vec<Sent> = keys.join_all().await.into_iter().flatten().collect();

        let acknowledged = sent.iter().filter(|sent| sent.is_acknowledged()).count();
        let mut complaints = verdict::all_recorded(&database, acknowledged).await;
        complaints.extend(verdict::at_rest(&database, &fleet).await);
        complaints.extend(judge(&sent, &destination, with_log, &ledger));
        fleet.stop(&mut complaints).await;
        ledger.read_logs(fleet.logs());
        println!("{}", ledger.table());
        if !complaints.is_empty() {
            crate::keep_logs(&fleet, true);
        }
        database.stop().await;
        complaints
    }
}

impl Sent {
    fn is_acknowledged(&self) -> bool {
        self.status
            .is_some_and(|status| (200..300).contains(&status))
    }
}

/// Sends the events for one ordering key at a steady rate. Waits for each response before sending the next event.
async fn send(fleet: Arc<Fleet>, key: u64, drill: Drill, began: Instant) -> Vec<Sent> {
    let mut pace =
        tokio::time::interval(Duration::from_secs_f64(KEYS as f64 / drill.events_a_second));
    let mut sent = Vec::new();
    while began.elapsed() < drill.lasts {
        pace.tick().await;
        let event = Event {
            kind: Kind::Forwarded,
            key: format!("k{key}"),
            n: sent.len() as u64 + 1,
        };
        let to = fleet.ingest(key as usize).expect("gateways stay up");
        let asked = Instant::now();
        let answer = tokio::time::timeout(TIME_LIMIT, event.signed().try_send(to))
            .await
            .ok()
            .flatten();
        let outcome = answer
            .as_ref()
            .map_or("none", |answer| answer.outcome())
            .to_owned();
        sent.push(Sent {
            event,
            status: answer.map(|answer| answer.status),
            outcome,
            took: asked.elapsed(),
        });
    }
    sent
}

fn judge(sent: &[Sent], destination: &Destination, with_log: bool, ledger: &Ledger) -> Vec<String> {
    let mut complaints = Vec::new();
    let mut due: HashMap<&str, Vec<u64>> = HashMap::new();
    let mut slowest = Duration::ZERO;
    for one in sent {
        ledger.count("sent", "events");
        ledger.count(
            "answered",
            format!("{} {}", one.status.unwrap_or_default(), one.outcome),
        );
        slowest = slowest.max(one.took);
        match one.status {
            _ if one.is_acknowledged() => due.entry(&one.event.key).or_default().push(one.event.n),
            Some(503) if !with_log => {}
            other => complaints.push(format!("{} was answered {other:?}", one.event.id())),
        }
    }
    ledger.add("answered", "the slowest, in ms", slowest.as_millis() as u64);
    let arrived = destination.accepted();
    for (key, due) in due {
        // An event may be stored and processed even though its sender got a 503. The delivery guarantees cover only
        // acknowledged events, so count those separately from the others.
        let got = arrived.get(key).map_or(&[][..], Vec::as_slice);
        let (promised, others): (Vec<u64>, Vec<u64>) = got.iter().partition(|n| due.contains(n));
        ledger.add(
            "processed",
            "once, in the order sent",
            promised.len() as u64,
        );
        ledger.add("processed", "though answered 503", others.len() as u64);
        if promised != due {
            let same = promised
                .iter()
                .zip(&due)
                .take_while(|(got, due)| got == due)
                .count();
            let (got, due) = (promised.get(same), due.get(same));
            complaints.push(format!(
                "{due:?} of {key} was acknowledged next, and its destination accepted {got:?}"
            ));
        }
    }
    complaints
}
