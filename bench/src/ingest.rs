//! The `ingest` benchmark: compares hookgate's ingest rate with that of pgbench, which inserts the same rows with one
//! transaction per request. The two take turns on one Postgres server.

use std::path::PathBuf;
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};

use crate::cost::{self, Cost};
use crate::disturbance::watched;
use crate::gateway::{self, Measured, Recorded};
use crate::payloads::Payloads;
use crate::postgres::Postgres;
use crate::{BoxError, baseline, load, processor, report};

/// The arguments of `ingest`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The number of connections for both hookgate and pgbench. With a list, each number is measured separately.
    #[arg(long, value_delimiter = ',', default_value = "128")]
    pub(crate) connections: Vec<usize>,
    /// The number of rounds. hookgate and pgbench each run once per round.
    #[arg(long, default_value_t = 3)]
    pub(crate) repeats: usize,
    /// The duration of each run, in seconds.
    #[arg(long, default_value_t = 6)]
    pub(crate) seconds: u64,
    /// Creates ordered jobs in 200 lanes, one per ordering key, instead of unordered jobs.
    #[arg(long)]
    pub(crate) lanes: bool,
    /// The request bodies. The real ones are installed with npm.
    #[arg(long, value_enum, default_value = "generated")]
    pub(crate) payloads: Payloads,
    /// The parent of the temporary data folder. Choose a folder on the disk that you want to measure.
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    pub(crate) folder: PathBuf,
}

/// The result of a single run of hookgate or pgbench.
#[derive(Debug, Clone)]
pub(crate) struct RunResult {
    pub(crate) elapsed: Duration,
    pub(crate) p50: Duration,
    pub(crate) p99: Duration,
    pub(crate) cost: Cost,
    pub(crate) used: Used,
    pub(crate) recorded: Recorded,
}

/// The CPU time that each component used during a run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Used {
    pub(crate) postgres: Duration,
    pub(crate) gateway: Duration,
    /// The CPU time of the load generator or of pgbench.
    pub(crate) clients: Duration,
}

impl Used {
    pub(crate) fn total(&self) -> Duration {
        self.postgres + self.gateway + self.clients
    }
}

impl RunResult {
    /// Returns the number of deliveries committed per second, as counted in the database.
    pub(crate) fn rate(&self) -> f64 {
        self.cost.deliveries as f64 / self.elapsed.as_secs_f64()
    }
}

/// Runs the scenario on a temporary Postgres server. The server is stopped and its folder removed even if the run
/// fails.
pub(crate) async fn run(options: &Options) -> Result<(), BoxError> {
    // Install the Ctrl-C handler before starting Postgres. Otherwise a Ctrl-C during startup would end this process and
    // leave the server running. With the handler, startup finishes and the server is then stopped normally.
    let mut interrupted = signal(SignalKind::interrupt())?;
    let postgres = Postgres::start(&options.folder).await?;
    let measured = tokio::select! {
        measured = watched(measure(options, &postgres)) => measured,
        _ = interrupted.recv() => Err("interrupted".into()),
    };
    postgres.remove().await?;
    measured
}

async fn measure(options: &Options, postgres: &Postgres) -> Result<(), BoxError> {
    report::head(options, postgres).await?;
    prepare_for(postgres, options.payloads, options.lanes, 3).await?;
    for &connections in &options.connections {
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for repeat in 0..options.repeats {
            // Alternate which system runs first, so that drift in the machine's speed favours neither.
            if repeat % 2 == 0 {
                ours.push(
                    ingest_of(postgres, options.payloads, "", connections, options.seconds).await?,
                );
                theirs.push(commit(postgres, connections, options.seconds, options.lanes).await?);
            } else {
                theirs.push(commit(postgres, connections, options.seconds, options.lanes).await?);
                ours.push(
                    ingest_of(postgres, options.payloads, "", connections, options.seconds).await?,
                );
            }
            report::pair(connections, repeat + 1, &ours[repeat], &theirs[repeat]);
        }
        report::summary(connections, &ours, &theirs);
    }
    Ok(())
}

/// Creates the schema and registers a handler. Then sends the sample payloads to a gateway, so that the pgbench
/// baseline has real rows to copy.
pub(crate) async fn prepare(
    postgres: &Postgres,
    lanes: bool,
    seconds: u64,
) -> Result<(), BoxError> {
    prepare_for(postgres, Payloads::Generated, lanes, seconds).await
}

/// Like [`prepare`], for these payloads.
pub(crate) async fn prepare_for(
    postgres: &Postgres,
    payloads: Payloads,
    lanes: bool,
    seconds: u64,
) -> Result<(), BoxError> {
    let count = payloads.all().await?.len();
    // An earlier scenario may have left other payloads, and jobs that the next step would run.
    if sqlx::query_scalar::<_, bool>("select to_regclass('hookgate.jobs') is not null")
        .fetch_one(&postgres.pool)
        .await?
    {
        cost::reset(&postgres.pool).await?;
    }
    gateway::prepare(&postgres.url()?, if lanes { "lane" } else { "none" }).await?;
    let gateway = Measured::start(&postgres.url()?).await?;
    load::send_to(gateway.address, load::HOOKGATE, payloads, 8, seconds).await?;
    gateway.stop().await?;
    baseline::prepare(&postgres.pool, count).await
}

/// Runs the ingest benchmark once for hookgate.
pub(crate) async fn ingest(
    postgres: &Postgres,
    connections: usize,
    seconds: u64,
) -> Result<RunResult, BoxError> {
    ingest_with(postgres, "", connections, seconds).await
}

/// Like [`ingest`], for a gateway whose configuration also has the tables in `more`.
pub(crate) async fn ingest_with(
    postgres: &Postgres,
    more: &str,
    connections: usize,
    seconds: u64,
) -> Result<RunResult, BoxError> {
    ingest_of(postgres, Payloads::Generated, more, connections, seconds).await
}

/// Like [`ingest_with`], for these payloads.
pub(crate) async fn ingest_of(
    postgres: &Postgres,
    payloads: Payloads,
    more: &str,
    connections: usize,
    seconds: u64,
) -> Result<RunResult, BoxError> {
    cost::reset(&postgres.pool).await?;
    let gateway = Measured::start_with(&postgres.url()?, more).await?;
    let before = cost::counters(&postgres.pool).await?;
    let (postgres_before, gateway_before) = (postgres.used().await?, gateway.used());
    let sent = load::send_to(
        gateway.address,
        load::HOOKGATE,
        payloads,
        connections,
        seconds,
    )
    .await?;
    let gateway_used = gateway.used().saturating_sub(gateway_before);
    let recorded = gateway.stop().await?;
    let postgres_used = postgres.used().await?.saturating_sub(postgres_before);
    let cost = cost::since(&postgres.pool, before).await?;
    if sent.refused > 0 || sent.acked != cost.deliveries as u64 {
        return Err(format!(
            "{} were acknowledged, {} were refused, {} are stored: the results are invalid",
            sent.acked, sent.refused, cost.deliveries
        )
        .into());
    }
    Ok(RunResult {
        elapsed: sent.elapsed,
        p50: sent.p50,
        p99: sent.p99,
        cost,
        used: Used {
            postgres: postgres_used,
            gateway: gateway_used,
            clients: sent.used,
        },
        recorded,
    })
}

/// Runs the pgbench baseline once.
pub(crate) async fn commit(
    postgres: &Postgres,
    connections: usize,
    seconds: u64,
    lanes: bool,
) -> Result<RunResult, BoxError> {
    cost::reset(&postgres.pool).await?;
    let before = cost::counters(&postgres.pool).await?;
    let clients_used = || processor::exited_children_cpu_time(std::process::id());
    let (postgres_before, clients_before) = (postgres.used().await?, clients_used());
    let committed = baseline::commit(postgres, connections, seconds, lanes).await?;
    let (postgres_used, clients_used) = (
        postgres.used().await?.saturating_sub(postgres_before),
        clients_used() - clients_before,
    );
    let cost = cost::since(&postgres.pool, before).await?;
    if committed.transactions != cost.deliveries as u64 {
        return Err(format!(
            "pgbench reports {} commits, but {} are stored",
            committed.transactions, cost.deliveries
        )
        .into());
    }
    Ok(RunResult {
        elapsed: committed.elapsed,
        p50: committed.p50,
        p99: committed.p99,
        cost,
        used: Used {
            postgres: postgres_used,
            gateway: Duration::ZERO,
            clients: clients_used,
        },
        recorded: Recorded::default(),
    })
}
