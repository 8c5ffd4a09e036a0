//! The `idle` scenario: what a gateway with nothing to do costs. Memory and threads are measured with one HTTP forward,
//! because unused kinds of destination must add nothing to them. [`traffic`] measures the load on the database.

mod relay;
mod traffic;

use std::path::Path;
use std::time::Duration;

use super::hookgate::{Handlers, Hookgate, Program};
use super::outcome::{Outcome, Side};
use super::testbed::Testbed;
use crate::{BoxError, processor};

/// Tokio has ended its spare threads by then, and the gateway has done the upkeep of its first minute.
const SETTLING: Duration = Duration::from_secs(70);
/// The time over which statements are counted. Upkeep runs once a minute.
const COUNTING: Duration = Duration::from_secs(60);
const ROLES: &str = r#"["ingest", "worker"]"#;

/// Measures the program `hookgate` beside this one, because the benchmark's own code would add to the figures.
pub(crate) async fn run(
    testbed: &Testbed<'_>,
    baseline: Option<&Path>,
) -> Result<Outcome, BoxError> {
    let mut outcome = Outcome {
        name: "idle",
        ..Outcome::default()
    };
    let ours = std::env::current_exe()?.with_file_name("hookgate");
    outcome.ours = if ours.is_file() {
        measure(testbed, &ours).await?
    } else {
        Side::skipped(format!(
            "{} is missing: build it with the same profile",
            ours.display()
        ))
    };
    if let Some(baseline) = baseline {
        outcome.add_peer("baseline", measure(testbed, baseline).await?);
    }
    Ok(outcome)
}

async fn measure(testbed: &Testbed<'_>, program: &Path) -> Result<Side, BoxError> {
    let handlers = Handlers::Forwards {
        count: 1,
        ordered: 0,
        places: None,
    };
    let hookgate = Hookgate {
        program: Program::Other(program.to_owned()),
        handlers,
        ..Hookgate::idle_handler(0, 0)
    };
    hookgate.declare(testbed, "idle").await?;
    let (settling, counting) = if testbed.smoke {
        (Duration::ZERO, Duration::from_millis(200))
    } else {
        (SETTLING, COUNTING)
    };
    let mut side = live(testbed, &hookgate, settling).await?;
    testbed.remove("idle").await?;

    traffic::measure(testbed, program, settling, counting, &mut side).await?;
    Ok(side)
}

/// Runs a gateway for this long, and returns its size at the end.
async fn live(
    testbed: &Testbed<'_>,
    hookgate: &Hookgate,
    length: Duration,
) -> Result<Side, BoxError> {
    let (gateway, _) = hookgate.start_gateway(testbed, "idle", ROLES, None).await?;
    tokio::time::sleep(length).await;
    let pid = gateway.pid().ok_or("the gateway has ended")?;
    let (memory, mut side) = (processor::memory_of(pid), Side::default());
    side.figure("threads", processor::threads_of(pid) as f64);
    side.figure("resident_mb", memory.now as f64 / 1e6);
    side.figure("without_code_mb", memory.anonymous as f64 / 1e6);
    gateway.stop().await?;
    Ok(side)
}
