//! The model-based test of jobs, lanes and leases. It runs random histories on the production code and a real Postgres,
//! and compares each step with a short reference implementation.
//!
//! [`operation`] generates random operations. [`world`] and [`races`] execute them with the production code.
//! [`reference`] computes the expected results. `docs/RELIABILITY.md` lists what is covered, and `tests/mutants/run`
//! checks that the model detects deliberately added bugs.
//!
//! `HOOKGATE_MODEL_HISTORIES` and `HOOKGATE_MODEL_SECONDS` set the test's length, and `HOOKGATE_MODEL_SEED` sets the
//! first seed. To reproduce a failure, set the failing seed and run one history.

mod count;
mod found;
mod history;
mod operation;
#[expect(dead_code, reason = "the integration tests' own, which need more of it")]
#[path = "../../../tests/it/support/postgres.rs"]
pub(crate) mod postgres;
mod process;
mod races;
mod reference;
mod rows;
mod stage;
mod world;

use std::io::Write as _;
use std::str::FromStr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use count::Ledger;
use history::Failure;
use stage::Stage;

/// The default first seed. Each run has the same histories unless `HOOKGATE_MODEL_SEED` changes it.
const SEED: u64 = 1;
/// The default length of a run.
const SECONDS: u64 = 60;
/// How many histories run at a time, each in a database of its own.
const WORLDS: usize = 4;
/// A database is vacuumed after this many histories.
const VACUUM_EVERY: u64 = 50;

#[test]
fn random_histories_come_out_as_the_reference_says() {
    let seed = from_environment("HOOKGATE_MODEL_SEED", SEED);
    let asked = std::env::var("HOOKGATE_MODEL_HISTORIES").is_ok();
    let histories = from_environment("HOOKGATE_MODEL_HISTORIES", u64::MAX);
    let limit = if asked { u64::from(u32::MAX) } else { from_environment("HOOKGATE_MODEL_SECONDS", SECONDS) };
    let run = Run {
        seed,
        histories,
        limit: Duration::from_secs(limit),
        next: AtomicU64::new(0),
        ledger: Mutex::default(),
        failure: Mutex::default(),
    };
    let began = Instant::now();
    std::thread::scope(|threads| {
        for _ in 0..WORLDS.min(usize::try_from(histories).unwrap_or(WORLDS)) {
            threads.spawn(|| run.work());
        }
    });
    let ledger = run.ledger.into_inner().expect("no thread panicked");
    let failure = run.failure.into_inner().expect("no thread panicked");
    // Write directly to stderr, which the test harness does not capture, so that a passing run also shows its counts.
    let violations = failure.as_ref().map_or(0, |_| 1);
    let told = writeln!(
        std::io::stderr(),
        "the model, from seed {seed}, in {:.0} s:\n{ledger}{violations:>12}  violations",
        began.elapsed().as_secs_f64()
    );
    assert!(told.is_ok());
    if let Some(failure) = failure {
        panic!("{failure}");
    }
    assert!(ledger.histories > 0, "no history came to its end");
}

/// State shared by the threads.
struct Run {
    seed: u64,
    histories: u64,
    limit: Duration,
    next: AtomicU64,
    ledger: Mutex<Ledger>,
    failure: Mutex<Option<Box<Failure>>>,
}

impl Run {
    /// Runs histories until there are enough, time is up, or one fails.
    #[tokio::main(flavor = "current_thread")]
    async fn work(&self) {
        let mut stage = Stage::set(postgres::database().await.options()).await.expect("a stage");
        let mut own = Ledger::default();
        let began = Instant::now();
        loop {
            let n = self.next.fetch_add(1, Ordering::Relaxed);
            let failed = self.failure.lock().expect("no thread panicked").is_some();
            // Each thread completes at least one history, also on the slowest machine.
            let is_over = own.histories > 0 && began.elapsed() >= self.limit;
            if n >= self.histories || is_over || failed {
                break;
            }
            match history::run(&mut stage, self.seed.wrapping_add(n)).await {
                Ok(ledger) => own.add(&ledger),
                Err(failure) => {
                    *self.failure.lock().expect("no thread panicked") = Some(failure);
                    break;
                }
            }
            if own.histories.is_multiple_of(VACUUM_EVERY) {
                stage.vacuum().await.expect("a vacuum");
            }
        }
        self.ledger.lock().expect("no thread panicked").add(&own);
    }
}

fn from_environment<T: FromStr>(name: &str, otherwise: T) -> T {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(otherwise)
}
