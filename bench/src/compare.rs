//! The `compare` command: benchmarks hookgate and similar systems (peers), one at a time, on the same Postgres server.
//! docs/contributing/benchmarks/method.md describes the method.

mod backup;
mod bucket_log;
mod daemon;
mod destinations;
mod drains;
mod end_to_end;
mod failover;
mod flow;
mod handlers;
mod hookgate;
mod idle;
mod intake;
mod many;
mod outcome;
mod print;
mod proxy;
mod qhook;
mod queues;
mod race;
mod replay;
pub(crate) mod search;
mod stage;
mod storage;
mod transaction;

use std::path::PathBuf;
use std::time::Duration;

use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};

use crate::disturbance::Watch;
use crate::headlines::{self, HEADLINES};
use crate::payloads::Payloads;
use crate::postgres::Postgres;
use crate::runner::TimeLimits;
use crate::{Failed, processor};
use destinations::Kind;
use outcome::Outcome;
use race::race;
use stage::Stage;

/// The arguments of `compare`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The scenarios to run [default: all].
    #[arg(value_enum)]
    scenarios: Vec<Scenario>,
    /// Writes the results to this file.
    #[arg(long)]
    json: Option<PathBuf>,
    /// Prints the results as a Markdown table, too.
    #[arg(long)]
    markdown: bool,
    /// Runs each scenario for about a second, only to check that it works. The results are not valid measurements.
    /// Skips peers that would have to be installed.
    #[arg(long)]
    smoke: bool,
    /// The number of rounds. Each system runs once per round [default: 3; smoke: 1].
    #[arg(long)]
    rounds: Option<usize>,
    /// The number of jobs in each backlog [default: 40000; `destinations`: 20000; smoke: 100].
    #[arg(long)]
    jobs: Option<usize>,
    /// The number of jobs that each system may run concurrently. The default is that of a hookgate handler.
    #[arg(long, default_value_t = 10)]
    places: usize,
    /// How long the scenario `backup` keeps a database snapshot open [default: 10; smoke: 2 seconds].
    #[arg(long)]
    minutes: Option<u64>,
    /// Another hookgate binary, to compare with this build in the scenarios `drain-forward` and `idle`.
    #[arg(long)]
    baseline: Option<PathBuf>,
    /// Peers to leave out, by their names in the results.
    #[arg(long, value_delimiter = ',')]
    without: Vec<String>,
    /// The kinds of the scenario `destinations` [default: all; smoke without a scenario: nats, redis, table].
    #[arg(long, value_enum, value_delimiter = ',')]
    kinds: Vec<Kind>,
    /// The parent of the temporary data folder. Choose a folder on the disk that you want to measure.
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    folder: PathBuf,
    #[command(flatten)]
    failover: failover::Options,
    #[command(flatten)]
    many: many::Options,
}

impl Options {
    /// The same options for the scenario `many` alone.
    pub(crate) fn of_many(self) -> Self {
        Self {
            scenarios: vec![Scenario::Many],
            ..self
        }
    }

    /// The same options for the scenarios that give the headline figures, unless they name others.
    pub(crate) fn of_headlines(mut self) -> Self {
        if self.scenarios.is_empty() {
            let gives_one = |scenario: &Scenario| {
                HEADLINES
                    .iter()
                    .any(|headline| headline.scenario == scenario.name())
            };
            self.scenarios = <Scenario as clap::ValueEnum>::value_variants()
                .iter()
                .copied()
                .filter(gives_one)
                .collect();
        }
        self
    }

    fn chosen(&self) -> &[Scenario] {
        match &self.scenarios[..] {
            [] => <Scenario as clap::ValueEnum>::value_variants(),
            named => named,
        }
    }

    /// Whether `idle` runs in the part of `backup` that is not measured. With other lengths it might not fit.
    fn idles_during_backup(&self) -> bool {
        let has_both =
            self.chosen().contains(&Scenario::Idle) && self.chosen().contains(&Scenario::Backup);
        has_both && self.minutes.is_none() && self.baseline.is_none()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Scenario {
    Ingest,
    IngestReal,
    Drain,
    #[value(name = "drain-lanes-200")]
    DrainLanes200,
    #[value(name = "drain-lanes-20k")]
    DrainLanes20k,
    DrainBlocked,
    DrainRetries,
    DrainTx,
    DrainBatch,
    DrainForward,
    Transform,
    Destinations,
    Idle,
    EndToEnd,
    Both,
    Latency,
    Handlers,
    Many,
    Proxy,
    Backup,
    Replay,
    Storage,
    Search,
    BucketLog,
    Failover,
}

/// Runs the scenarios on a temporary Postgres server. The server is stopped and its folder removed even if the run
/// fails.
pub(crate) async fn run(options: &Options) -> Result<(), Failed> {
    // Catch SIGINT and SIGTERM, so that the server is stopped and its folder removed before the process exits.
    let mut interrupted = signal(SignalKind::interrupt())?;
    let mut terminated = signal(SignalKind::terminate())?;
    let postgres = if options.smoke {
        Postgres::start_without_durability(&options.folder).await?
    } else {
        Postgres::start(&options.folder).await?
    };
    let compared = tokio::select! {
        compared = compare(options, &postgres) => compared,
        _ = interrupted.recv() => Err("interrupted".into()),
        _ = terminated.recv() => Err("terminated".into()),
    };
    postgres.remove().await?;
    compared
}

async fn compare(options: &Options, postgres: &Postgres) -> Result<(), Failed> {
    let stage = Stage {
        postgres,
        jobs: options
            .jobs
            .unwrap_or(if options.smoke { 100 } else { 40_000 }),
        places: options.places,
        time_limits: TimeLimits {
            stalled: Duration::from_secs(20),
            longest: Duration::from_secs(300),
        },
        peers: TimeLimits {
            stalled: Duration::from_secs(20),
            longest: Duration::from_secs(40),
        },
        smoke: options.smoke,
        without: &options.without,
    };
    let rounds = options.rounds.unwrap_or(if options.smoke { 1 } else { 3 });
    let version: String = sqlx::query_scalar("show server_version")
        .fetch_one(&postgres.pool)
        .await?;
    let disk = if options.smoke {
        "fsync off: figures mean nothing".to_owned()
    } else {
        format!("fsync on; fdatasync {}", postgres.fdatasync().await?)
    };
    let machine = format!("{}; PostgreSQL {version}, {disk}", processor::machine());
    let load = processor::load_average();
    println!("{machine}; load average {load:.2}");
    let settings = json!({
        "rounds": rounds, "jobs": stage.jobs, "places": stage.places, "smoke": stage.smoke, "load_average_before": load,
        "node": queues::version().await,
    });
    let report = |outcomes: &[Outcome]| json!({"machine": machine, "settings": settings, "scenarios": outcomes});
    let mut outcomes = Vec::new();
    for scenario in options.chosen() {
        let mut watch = Watch::start();
        let mut finish = |together: Vec<Outcome>| -> Result<(), Failed> {
            let disturbance = std::mem::replace(&mut watch, Watch::start()).end()?;
            for outcome in together {
                // A smoke run measures nothing, and may run beside anything.
                let outcome = Outcome {
                    disturbance: (!stage.smoke).then_some(disturbance),
                    ..outcome
                };
                print::text(&outcome);
                outcomes.push(outcome);
            }
            // Write the report after each scenario, so that an interrupted run keeps its results.
            if let Some(file) = &options.json {
                std::fs::write(file, format!("{:#}\n", report(&outcomes)))?;
            }
            Ok(())
        };
        if let Err(error) = scenario.run(&stage, rounds, options, &mut finish).await {
            finish(vec![scenario.failed(&error)])?;
        }
    }
    if let Some(table) = headlines::table(&report(&outcomes)) {
        println!("\n{table}");
    }
    if options.markdown {
        print::markdown(&machine, &outcomes);
    }
    let failed = |outcome: &&Outcome| outcome.checks.iter().any(|check| !check.ok);
    let failed: Vec<&str> = outcomes
        .iter()
        .filter(failed)
        .map(|outcome| outcome.name)
        .collect();
    if failed.is_empty() {
        Ok(())
    } else {
        Err(format!("checks failed in {}", failed.join(", ")).into())
    }
}

/// Takes the outcomes that were measured together, as soon as they are known.
type Finish<'a> = &'a mut dyn FnMut(Vec<Outcome>) -> Result<(), Failed>;

impl Scenario {
    fn name(self) -> String {
        clap::ValueEnum::to_possible_value(&self)
            .map(|value| value.get_name().to_owned())
            .unwrap_or_default()
    }

    /// An error as a failed check, so that it does not cost the results of other scenarios.
    fn failed(self, error: &Failed) -> Outcome {
        let mut outcome = Outcome {
            name: self.name().leak(),
            ..Outcome::default()
        };
        outcome.check("it runs to its end", false, error.to_string());
        outcome
    }

    async fn run(
        self,
        stage: &Stage<'_>,
        rounds: usize,
        options: &Options,
        finish: Finish<'_>,
    ) -> Result<(), Failed> {
        let outcome = match self {
            Self::Destinations => return to_each_kind(stage, rounds, options, finish).await,
            Self::Transform => race(stage, rounds, "transform", drains::transform(stage)).await,
            Self::Idle if options.idles_during_backup() => return Ok(()),
            Self::Idle => idle::run(stage, options.baseline.as_deref()).await,
            Self::Ingest => intake::run(stage, rounds, "ingest", Payloads::Generated).await,
            Self::IngestReal => intake::run(stage, rounds, "ingest-real", Payloads::Real).await,
            Self::Drain => race(stage, rounds, "drain", drains::plain(stage)).await,
            Self::DrainLanes200 => {
                race(stage, rounds, "drain-lanes-200", drains::lanes(stage, 200)).await
            }
            Self::DrainLanes20k => {
                race(
                    stage,
                    rounds,
                    "drain-lanes-20k",
                    drains::lanes(stage, 20_000),
                )
                .await
            }
            Self::DrainBlocked => {
                let blocked = if stage.smoke { 200 } else { 100_000 };
                race(
                    stage,
                    rounds,
                    "drain-blocked",
                    drains::blocked(stage, blocked),
                )
                .await
            }
            Self::DrainForward => {
                race(
                    stage,
                    rounds,
                    "drain-forward",
                    drains::forward(stage, options.baseline.as_deref()),
                )
                .await
            }
            Self::DrainRetries => {
                race(stage, rounds, "drain-retries", drains::retries(stage)).await
            }
            Self::DrainTx => race(stage, rounds, "drain-tx", drains::transaction(stage)).await,
            Self::DrainBatch => race(stage, rounds, "drain-batch", drains::batches(stage)).await,
            Self::EndToEnd => end_to_end::run(stage, rounds).await,
            Self::Both => flow::both(stage, rounds).await,
            Self::Latency => flow::latency(stage, rounds).await,
            Self::Handlers => handlers::run(stage, rounds).await,
            Self::Many => return finish(many::run(stage, &options.many).await?),
            Self::Proxy => return finish(proxy::run(stage, rounds).await?.into()),
            Self::Backup => {
                let length = options
                    .minutes
                    .map(|minutes| Duration::from_secs(60 * minutes));
                let usual = Duration::from_secs(if stage.smoke { 2 } else { 600 });
                if options.idles_during_backup() {
                    return finish(backup_and_idle(stage, usual).await.into());
                }
                backup::run(stage, length.unwrap_or(usual)).await
            }
            Self::Replay => replay::run(stage).await,
            Self::Storage => storage::run(stage).await,
            Self::Search => search::compared(stage, rounds).await,
            Self::BucketLog => bucket_log::run(stage, rounds, !options.scenarios.is_empty()).await,
            Self::Failover => {
                failover::run(
                    &options.failover,
                    &options.folder,
                    stage.smoke,
                    !options.scenarios.is_empty(),
                )
                .await
            }
        };
        finish(vec![outcome?])
    }
}

/// Each has a database of its own, and `idle` reports no time.
async fn backup_and_idle(stage: &Stage<'_>, length: Duration) -> [Outcome; 2] {
    let idling = async {
        tokio::time::sleep(backup::lull_begins(length)).await;
        idle::run(stage, None).await
    };
    let (backup, idle) = tokio::join!(backup::run(stage, length), idling);
    [(Scenario::Backup, backup), (Scenario::Idle, idle)]
        .map(|(scenario, outcome)| outcome.unwrap_or_else(|error| scenario.failed(&error)))
}

async fn to_each_kind(
    stage: &Stage<'_>,
    rounds: usize,
    options: &Options,
    finish: Finish<'_>,
) -> Result<(), Failed> {
    let kinds = match &options.kinds[..] {
        [] if stage.smoke && options.scenarios.is_empty() => &destinations::LIGHT[..],
        [] => <Kind as clap::ValueEnum>::value_variants(),
        named => named,
    };
    // Each kind drains the backlog twice a round, so it is shorter.
    let stage = Stage {
        jobs: options.jobs.unwrap_or(stage.jobs.min(20_000)),
        ..*stage
    };
    for kind in kinds {
        finish(vec![destinations::run(&stage, rounds, *kind).await?])?;
    }
    Ok(())
}
