//! Compares several systems (sides). In each round, they drain their backlogs one after another.

use super::hookgate::{Drained, Hookgate};
use super::outcome::{Outcome, Side};
use super::queues::Queue;
use super::testbed::Testbed;
use super::{qhook, transaction};
use crate::BoxError;

/// The program that drains a backlog.
#[derive(Debug, Clone)]
pub(crate) enum Runs {
    Hookgate(Hookgate),
    Queue(Queue),
    /// pgbench, with one job per transaction.
    Pgbench(transaction::Statements),
    Qhook,
}

/// A system in the comparison. `backlog` names the database with its jobs, which several competitors may share.
#[derive(Debug, Clone)]
pub(crate) struct Competitor {
    pub(crate) name: &'static str,
    pub(crate) backlog: String,
    pub(crate) runs: Runs,
}

impl Competitor {
    async fn fill(&self, testbed: &Testbed<'_>) -> Result<(), BoxError> {
        if testbed.has(&self.backlog).await? {
            return Ok(());
        }
        let filled = match &self.runs {
            Runs::Hookgate(hookgate) => hookgate.fill(testbed, &self.backlog).await,
            Runs::Queue(queue) => queue.fill(testbed, &self.backlog).await,
            Runs::Pgbench(_) => transaction::fill(testbed, &self.backlog).await,
            Runs::Qhook => qhook::fill(testbed, &self.backlog).await,
        };
        if filled.is_err() {
            testbed.remove(&self.backlog).await?;
        }
        filled
    }

    async fn drain(&self, testbed: &Testbed<'_>) -> Result<Drained, BoxError> {
        match &self.runs {
            Runs::Hookgate(hookgate) => hookgate.drain(testbed, &self.backlog).await,
            Runs::Queue(queue) => queue.drain(testbed, &self.backlog).await,
            Runs::Pgbench(statements) => {
                transaction::drain(testbed, &self.backlog, *statements).await
            }
            Runs::Qhook => qhook::drain(testbed, &self.backlog).await,
        }
    }
}

/// Benchmarks all competitors, starting with hookgate. A competing system that can't run is skipped, and the reason is
/// reported.
pub(crate) async fn race(
    testbed: &Testbed<'_>,
    rounds: usize,
    name: &'static str,
    competitors: Vec<Competitor>,
) -> Result<Outcome, BoxError> {
    let mut results: Vec<(Competitor, Result<Vec<f64>, String>)> = Vec::new();
    for competitor in competitors {
        match competitor.fill(testbed).await {
            Err(error) if results.is_empty() => return Err(error),
            filled => results.push((
                competitor,
                filled
                    .map(|()| Vec::new())
                    .map_err(|error| error.to_string()),
            )),
        }
    }

    let mut outcome = Outcome {
        name,
        ..Outcome::default()
    };
    for round in 0..rounds {
        // Reverse the order in every other round, so that drift in the machine's speed does not favour one system.
        let order: Vec<usize> = if round % 2 == 0 {
            (0..results.len()).collect()
        } else {
            (0..results.len()).rev().collect()
        };
        for at in order {
            let (competitor, rates) = &mut results[at];
            let Ok(rates_so_far) = rates else { continue };
            match competitor.drain(testbed).await {
                Ok(drained) if at > 0 && drained.done == 0 => {
                    *rates = Err("it finished no job".to_owned())
                }
                Ok(drained) => {
                    rates_so_far.push(drained.rate());
                    if let Runs::Hookgate(hookgate) = &competitor.runs {
                        check(&mut outcome, hookgate.expected.keys > 0, &drained);
                    }
                }
                Err(error) if at == 0 => return Err(error),
                Err(error) => *rates = Err(error.to_string()),
            }
        }
    }

    let mut sides = results.into_iter().map(|(competitor, rates)| {
        (
            competitor.name,
            rates.map_or_else(Side::skipped, |rates| Side::rates("jobs/s", rates)),
        )
    });
    outcome.ours = sides.next().map(|(_, ours)| ours).unwrap_or_default();
    sides.for_each(|(name, peer)| outcome.add_peer(name, peer));
    Ok(outcome)
}

/// Checks the result of a drained backlog. With `ordered`, jobs must also have run in order.
pub(crate) fn check(outcome: &mut Outcome, ordered: bool, drained: &Drained) {
    let books = &drained.books;
    outcome.check(
        "no job is left",
        drained.left == 0,
        format!("found {}", drained.left),
    );
    outcome.check(
        "no job is dead",
        drained.dead == 0,
        format!("found {}", drained.dead),
    );
    if let Some(inserted) = drained.inserted {
        let found = format!("{inserted} of {} were committed", drained.done);
        outcome.check(
            "every job's insert was committed",
            inserted == drained.done,
            found,
        );
    }
    outcome.check(
        "every job ran once",
        books.missing + books.repeated == 0,
        format!("{} never ran, {} ran again", books.missing, books.repeated),
    );
    if ordered {
        let found = format!("{} ran after a later event of their key", books.disordered);
        outcome.check(
            "each key's events ran in order",
            books.disordered == 0,
            found,
        );
    }
}

impl Drained {
    /// Returns the throughput in jobs per second.
    pub(crate) fn rate(&self) -> f64 {
        if self.seconds > 0.0 {
            self.done as f64 / self.seconds
        } else {
            0.0
        }
    }
}
