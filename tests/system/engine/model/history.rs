//! Runs test cases, and shrinks a failing one as far as possible. A test case, also called a history, is a sequence of
//! operations.

use std::fmt;
use std::time::{Duration, Instant};

use sqlx::postgres::PgConnectOptions;

use super::count::Ledger;
use super::fixture::ModelFixture;
use super::operation::{Operation, Random};
use super::reference::{Policy, Violation};
use super::world::World;

/// The minimum number of operations in a random test case. Operations that could not be executed do not count.
const MIN_OPERATIONS: usize = 30;
/// The time limit for shrinking a failing test case to fewer operations.
const SHRINKING: Duration = Duration::from_secs(20);

/// A failed test case: a sequence of operations that violated an invariant.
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
        writeln!(
            f,
            "history {:#018x}, {} operations: {}",
            self.seed, self.length, self.found
        )?;
        writeln!(
            f,
            "made shorter, {} operations: {}",
            self.operations.len(),
            self.violation
        )?;
        for operation in &self.operations {
            writeln!(f, "  {operation:?}")?;
        }
        Ok(())
    }
}

/// Generates a random sequence of operations from `seed`, and runs it.
pub(super) async fn run(fixture: &mut ModelFixture, seed: u64) -> Result<Ledger, Box<Failure>> {
    let mut operations = Vec::new();
    match drawn(fixture, seed, &mut operations).await {
        Ok(ledger) => Ok(ledger),
        Err(violation) => Err(Box::new(
            shrink(fixture.options(), seed, operations, violation).await,
        )),
    }
}

/// Whether workers poll the queue in the test case for `seed`. Without polling, a worker searches for jobs only after a
/// notification.
fn polls(seed: u64) -> bool {
    !seed.is_multiple_of(3)
}

/// Chooses how lanes react to a failed job in the test case for `seed`. Three out of five seeds use `Block`.
fn policy(seed: u64) -> Policy {
    match seed % 5 {
        3 => Policy::Skip,
        4 => Policy::Halt,
        _ => Policy::Block,
    }
}

/// Whether the test case for `seed` ends by running all remaining jobs. Only a quarter of the cases do, because this
/// takes longer than the rest of the case.
fn comes_to_its_end(seed: u64) -> bool {
    // Dividing by 24 makes this choice independent of `seed % 3` in `polls` and `seed % 8` in `Random::new`.
    (seed / 24).is_multiple_of(4)
}

/// Generates and runs random operations. Appends them to `operations`, so that the caller can shrink a failure.
async fn drawn(
    fixture: &mut ModelFixture,
    seed: u64,
    operations: &mut Vec<Operation>,
) -> Result<Ledger, Violation> {
    let mut random = Random::new(seed);
    let length = MIN_OPERATIONS + random.below(16);
    let mut world = World::begin(fixture, polls(seed), policy(seed)).await?;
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
    fixture: &mut ModelFixture,
    seed: u64,
    operations: &[Operation],
) -> Result<Ledger, Violation> {
    let mut world = World::begin(fixture, polls(seed), policy(seed)).await?;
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
/// and single operations last. Each try uses a new `ModelFixture`, because a failed run may still hold locks.
async fn shrink(
    options: PgConnectOptions,
    seed: u64,
    all: Vec<Operation>,
    found: Violation,
) -> Failure {
    let began = Instant::now();
    let (mut operations, mut violation) = (all.clone(), found.clone());
    let mut size = operations.len().div_ceil(2);
    while size > 0 && began.elapsed() < SHRINKING {
        let mut at = 0;
        let mut shorter = false;
        while at < operations.len() && began.elapsed() < SHRINKING {
            let mut fewer = operations.clone();
            fewer.drain(at..(at + size).min(fewer.len()));
            let Ok(mut fixture) = ModelFixture::set(options.clone()).await else {
                break;
            };
            match run_operations(&mut fixture, seed, &fewer).await {
                Err(other) if rule(&other) == rule(&found) => {
                    (operations, violation, shorter) = (fewer, other, true)
                }
                _ => at += size,
            }
        }

        // Halve the chunk size. At size 1, repeat until no further operation can be removed.
        if !(shorter && size == 1) {
            size /= 2;
        }
    }
    Failure {
        seed,
        found,
        length: all.len(),
        operations,
        violation,
    }
}

/// Identifies a violation by the start of its message. Shrinking uses this to check that a shorter test case still
/// fails for the same reason.
fn rule(violation: &Violation) -> String {
    violation.chars().take(12).collect()
}
