//! The `idle` scenario: what a gateway with one HTTP forward and nothing to do costs. Kinds of destination that it
//! does not use must add nothing to that.

use std::path::Path;
use std::time::Duration;

use super::hookgate::{Handlers, Hookgate, Program};
use super::outcome::{Outcome, Side};
use super::stage::{Stage, emptied};
use crate::{Failed, processor};

/// Tokio has ended its spare threads by then, and the gateway has done the upkeep of its first minute.
const SETTLING: Duration = Duration::from_secs(70);
/// The time over which transactions are counted. Upkeep runs once a minute.
const COUNTING: Duration = Duration::from_secs(60);
const ROLES: &str = r#"["ingest", "worker"]"#;

/// Measures the program `hookgate` beside this one, because the benchmark's own code would add to the figures.
pub(crate) async fn run(stage: &Stage<'_>, baseline: Option<&Path>) -> Result<Outcome, Failed> {
    let mut outcome = Outcome {
        name: "idle",
        ..Outcome::default()
    };
    let ours = std::env::current_exe()?.with_file_name("hookgate");
    outcome.ours = if ours.is_file() {
        measure(stage, &ours).await?
    } else {
        Side::skipped(format!(
            "{} is missing: build it with the same profile",
            ours.display()
        ))
    };
    if let Some(baseline) = baseline {
        outcome.beside("baseline", measure(stage, baseline).await?);
    }
    Ok(outcome)
}

async fn measure(stage: &Stage<'_>, program: &Path) -> Result<Side, Failed> {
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
    hookgate.declare(stage, "idle").await?;
    let (settling, counting) = if stage.smoke {
        (Duration::ZERO, Duration::from_millis(200))
    } else {
        (SETTLING, COUNTING)
    };
    // A session may keep its counts until it ends. So two whole lives are compared, of which one is longer:
    // <https://www.postgresql.org/docs/current/monitoring-stats.html#MONITORING-STATS-VIEWS>.
    let before = transactions(stage).await?;
    let mut side = live(stage, &hookgate, settling).await?;
    let between = transactions(stage).await?;
    live(stage, &hookgate, settling + counting).await?;
    let more = (transactions(stage).await? - between) - (between - before);
    side.figure(
        "transactions_per_s",
        more.max(0) as f64 / counting.as_secs_f64(),
    );
    stage.remove("idle").await?;
    Ok(side)
}

/// Waits until the database has no session, and returns the number of its transactions so far.
async fn transactions(stage: &Stage<'_>) -> Result<i64, Failed> {
    let pool = &stage.postgres.pool;
    emptied(
        pool,
        "select count(*) from pg_stat_activity where datname = 'idle'",
        0,
        stage.time_limits,
    )
    .await?;
    let count = "select xact_commit + xact_rollback from pg_stat_database where datname = 'idle'";
    Ok(sqlx::query_scalar(count).fetch_one(pool).await?)
}

/// Runs a gateway for this long, and returns its size at the end.
async fn live(stage: &Stage<'_>, hookgate: &Hookgate, length: Duration) -> Result<Side, Failed> {
    let (gateway, _) = hookgate.start_gateway(stage, "idle", ROLES, None).await?;
    tokio::time::sleep(length).await;
    let pid = gateway.pid().ok_or("the gateway has ended")?;
    let (memory, mut side) = (processor::memory_of(pid), Side::default());
    side.figure("threads", processor::threads_of(pid) as f64);
    side.figure("resident_mb", memory.now as f64 / 1e6);
    side.figure("without_code_mb", memory.anonymous as f64 / 1e6);
    gateway.stop().await?;
    Ok(side)
}
