//! The `idle` scenario: what a gateway with one HTTP forward and nothing to do costs. Kinds of destination that it
//! does not use must add nothing to that.

use std::path::Path;
use std::time::Duration;

use super::hookgate::{Handlers, Hookgate, Program};
use super::outcome::{Outcome, Side};
use super::stage::Stage;
use crate::{Failed, processor};

/// Tokio ends a spare thread after ten seconds.
const SETTLING: Duration = Duration::from_secs(12);

/// Measures the program `hookgate` beside this one, because the benchmark's own code would add to the figures.
pub(crate) async fn run(stage: &Stage<'_>, baseline: Option<&Path>) -> Result<Outcome, Failed> {
    let mut outcome = Outcome { name: "idle", ..Outcome::default() };
    let ours = std::env::current_exe()?.with_file_name("hookgate");
    outcome.ours = if ours.is_file() {
        measure(stage, &ours).await?
    } else {
        Side::skipped(format!("{} is missing: build it with the same profile", ours.display()))
    };
    if let Some(baseline) = baseline {
        outcome.beside("baseline", measure(stage, baseline).await?);
    }
    Ok(outcome)
}

async fn measure(stage: &Stage<'_>, program: &Path) -> Result<Side, Failed> {
    let handlers = Handlers::Forwards { count: 1, ordered: 0, places: None };
    let hookgate = Hookgate { program: Program::Other(program.to_owned()), handlers, ..Hookgate::idle_handler(0, 0) };
    hookgate.declare(stage, "idle").await?;
    let (gateway, _) = hookgate.start_gateway(stage, "idle", r#"["ingest", "worker"]"#, None).await?;
    if !stage.smoke {
        tokio::time::sleep(SETTLING).await;
    }
    let pid = gateway.pid().ok_or("the gateway has ended")?;
    let (memory, mut side) = (processor::memory_of(pid), Side::default());
    side.figure("threads", processor::threads_of(pid) as f64);
    side.figure("resident_mb", memory.now as f64 / 1e6);
    side.figure("without_code_mb", memory.anonymous as f64 / 1e6);
    gateway.stop().await?;
    stage.remove("idle").await?;
    Ok(side)
}
