//! Runs histories (sequences of operations), and shrinks a failing history as far as possible.

use std::fmt;
use std::time::{Duration, Instant};

use sqlx::postgres::PgConnectOptions;

use super::count::Ledger;
use super::operation::{Operation, Random};
use super::reference::{Policy, Violation};
use super::stage::Stage;
use super::world::World;

/// The minimum length of a history, counting only operations that could be executed.
const SHORTEST: usize = 30;
/// The time limit for shortening a failing history.
const SHRINKING: Duration = Duration::from_secs(20);

/// A history in which a rule was broken.
#[derive(Debug)]
pub(super) struct Failure {
    seed: u64,
    found: Violation,
    length: usize,
    operations: Vec<Operation>,
    violation: Violation,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "history {:#018x}, {} operations: {}", self.seed, self.length, self.found)?;
        writeln!(f, "made shorter, {} operations: {}", self.operations.len(), self.violation)?;
        for operation in &self.operations {
            writeln!(f, "  {operation:?}")?;
        }
        Ok(())
    }
}

/// Runs the history that this seed produces.
pub(super) async fn run(stage: &mut Stage, seed: u64) -> Result<Ledger, Box<Failure>> {
    let mut operations = Vec::new();
    match drawn(stage, seed, &mut operations).await {
        Ok(ledger) => Ok(ledger),
        Err(violation) => Err(Box::new(shrink(stage.options(), seed, operations, violation).await)),
    }
}

/// Whether workers poll in this history. Without polling, a worker searches for jobs only after a wake-up.
fn polls(seed: u64) -> bool {
    !seed.is_multiple_of(3)
}

/// The lanes' failure policy. Three out of five histories use `Block`.
fn policy(seed: u64) -> Policy {
    match seed % 5 {
        3 => Policy::Skip,
        4 => Policy::Halt,
        _ => Policy::Block,
    }
}

/// Whether to finish all remaining jobs at the end of this history. Only a quarter of histories do so, because it takes
/// longer than the history itself.
fn comes_to_its_end(seed: u64) -> bool {
    (seed / 24).is_multiple_of(4)
}

async fn drawn(stage: &mut Stage, seed: u64, operations: &mut Vec<Operation>) -> Result<Ledger, Violation> {
    let mut random = Random::new(seed);
    let length = SHORTEST + random.below(16);
    let mut world = World::begin(stage, polls(seed), policy(seed)).await?;
    let mut happened = 0;
    while happened < length {
        operations.push(random.operation());
        match world.step(&operations[operations.len() - 1]).await? {
            true => happened += 1,
            false => drop(operations.pop()),
        }
    }
    if !comes_to_its_end(seed) {
        world.leave().await?;
        return Ok(ledger(world, happened));
    }
    finish(world, happened).await
}

/// Runs the given operations.
pub(super) async fn run_operations(
    stage: &mut Stage,
    seed: u64,
    operations: &[Operation],
) -> Result<Ledger, Violation> {
    let mut world = World::begin(stage, polls(seed), policy(seed)).await?;
    for operation in operations {
        world.step(operation).await?;
    }
    finish(world, operations.len()).await
}

async fn finish(mut world: World<'_>, happened: usize) -> Result<Ledger, Violation> {
    world.end().await?;
    Ok(ledger(world, happened))
}

fn ledger(mut world: World<'_>, happened: usize) -> Ledger {
    let mut ledger = std::mem::take(&mut world.reference.ledger);
    (ledger.histories, ledger.operations) = (1, happened as u64);
    ledger
}

/// Shrinks a failing history by removing operations, as long as the same rule is still broken. Tries large chunks first
/// and single operations last. Each try uses a new `Stage`, because a failed run may still hold locks.
async fn shrink(options: PgConnectOptions, seed: u64, all: Vec<Operation>, found: Violation) -> Failure {
    let began = Instant::now();
    let (mut operations, mut violation) = (all.clone(), found.clone());
    let mut size = operations.len().div_ceil(2);
    while size > 0 && began.elapsed() < SHRINKING {
        let mut at = 0;
        let mut shorter = false;
        while at < operations.len() && began.elapsed() < SHRINKING {
            let mut fewer = operations.clone();
            fewer.drain(at..(at + size).min(fewer.len()));
            let Ok(mut stage) = Stage::set(options.clone()).await else { break };
            match run_operations(&mut stage, seed, &fewer).await {
                Err(other) if rule(&other) == rule(&found) => (operations, violation, shorter) = (fewer, other, true),
                _ => at += size,
            }
        }
        if !(shorter && size == 1) {
            size /= 2;
        }
    }
    Failure { seed, found, length: all.len(), operations, violation }
}

/// Identifies the broken rule by the start of its message. A shorter history that breaks another rule would explain
/// nothing.
fn rule(violation: &Violation) -> String {
    violation.chars().take(12).collect()
}
