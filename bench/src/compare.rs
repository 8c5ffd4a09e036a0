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
mod storage;
mod testbed;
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
use crate::{BoxError, processor};
use destinations::Kind;
use outcome::Outcome;
use race::race;
use testbed::Testbed;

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
    pub(crate) fn for_many(self) -> Self {
        Self {
            scenarios: vec![Scenario::Many],
            ..self
        }
    }

    /// The same options for the scenarios that give the headline figures, unless they name others.
    pub(crate) fn for_headlines(mut self) -> Self {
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
pub(crate) async fn run(options: &Options) -> Result<(), BoxError> {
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

async fn compare(options: &Options, postgres: &Postgres) -> Result<(), BoxError> {
    let testbed = Testbed {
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
        "rounds": rounds, "jobs": testbed.jobs, "places": testbed.places, "smoke": testbed.smoke, "load_average_before": load,
        "node": queues::version().await,
    });
    let report = |outcomes: &[Outcome]| json!({"machine": machine, "settings": settings, "scenarios": outcomes});
    let mut outcomes = Vec::new();
    for scenario in options.chosen() {
        let mut watch = Watch::start();
        let mut finish = |together: Vec<Outcome>| -> Result<(), BoxError> {
            let disturbance = std::mem::replace(&mut watch, Watch::start()).end()?;
            for outcome in together {
                // A smoke run measures nothing, and may run beside anything.
                let outcome = Outcome {
                    disturbance: (!testbed.smoke).then_some(disturbance),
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
        if let Err(error) = scenario.run(&testbed, rounds, options, &mut finish).await {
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
type Finish<'a> = &'a mut dyn FnMut(Vec<Outcome>) -> Result<(), BoxError>;

impl Scenario {
    fn name(self) -> String {
        clap::ValueEnum::to_possible_value(&self)
            .map(|value| value.get_name().to_owned())
            .unwrap_or_default()
    }

    /// An error as a failed check, so that it does not cost the results of other scenarios.
    fn failed(self, error: &BoxError) -> Outcome {
        let mut outcome = Outcome {
            name: self.name().leak(),
            ..Outcome::default()
        };
        outcome.check("it runs to its end", false, error.to_string());
        outcome
    }

    async fn run(
        self,
        testbed: &Testbed<'_>,
        rounds: usize,
        options: &Options,
        finish: Finish<'_>,
    ) -> Result<(), BoxError> {
        let outcome = match self {
            Self::Destinations => return to_each_kind(testbed, rounds, options, finish).await,
            Self::Transform => race(testbed, rounds, "transform", drains::transform(testbed)).await,
            Self::Idle if options.idles_during_backup() => return Ok(()),
            Self::Idle => idle::run(testbed, options.baseline.as_deref()).await,
            Self::Ingest => intake::run(testbed, rounds, "ingest", Payloads::Generated).await,
            Self::IngestReal => intake::run(testbed, rounds, "ingest-real", Payloads::Real).await,
            Self::Drain => race(testbed, rounds, "drain", drains::plain(testbed)).await,
            Self::DrainLanes200 => {
                race(
                    testbed,
                    rounds,
                    "drain-lanes-200",
                    drains::lanes(testbed, 200),
                )
                .await
            }
            Self::DrainLanes20k => {
                race(
                    testbed,
                    rounds,
                    "drain-lanes-20k",
                    drains::lanes(testbed, 20_000),
                )
                .await
            }
            Self::DrainBlocked => {
                let blocked = if testbed.smoke { 200 } else { 100_000 };
                race(
                    testbed,
                    rounds,
                    "drain-blocked",
                    drains::blocked(testbed, blocked),
                )
                .await
            }
            Self::DrainForward => {
                race(
                    testbed,
                    rounds,
                    "drain-forward",
                    drains::forward(testbed, options.baseline.as_deref()),
                )
                .await
            }
            Self::DrainRetries => {
                race(testbed, rounds, "drain-retries", drains::retries(testbed)).await
            }
            Self::DrainTx => race(testbed, rounds, "drain-tx", drains::transaction(testbed)).await,
            Self::DrainBatch => {
                race(testbed, rounds, "drain-batch", drains::batches(testbed)).await
            }
            Self::EndToEnd => end_to_end::run(testbed, rounds).await,
            Self::Both => flow::both(testbed, rounds).await,
            Self::Latency => flow::latency(testbed, rounds).await,
            Self::Handlers => handlers::run(testbed, rounds).await,
            Self::Many => return finish(many::run(testbed, &options.many).await?),
            Self::Proxy => return finish(proxy::run(testbed, rounds).await?.into()),
            Self::Backup => {
                let length = options
                    .minutes
                    .map(|minutes| Duration::from_secs(60 * minutes));
                let usual = Duration::from_secs(if testbed.smoke { 2 } else { 600 });
                if options.idles_during_backup() {
                    return finish(backup_and_idle(testbed, usual).await.into());
                }
                backup::run(testbed, length.unwrap_or(usual)).await
            }
            Self::Replay => replay::run(testbed).await,
            Self::Storage => storage::run(testbed).await,
            Self::Search => search::compared(testbed, rounds).await,
            Self::BucketLog => {
                bucket_log::run(testbed, rounds, !options.scenarios.is_empty()).await
            }
            Self::Failover => {
                failover::run(
                    &options.failover,
                    &options.folder,
                    testbed.smoke,
                    !options.scenarios.is_empty(),
                )
                .await
            }
        };
        finish(vec![outcome?])
    }
}

/// Each has a database of its own, and `idle` reports no time.
async fn backup_and_idle(testbed: &Testbed<'_>, length: Duration) -> [Outcome; 2] {
    let idling = async {
        tokio::time::sleep(backup::pause_starts_after(length)).await;
        idle::run(testbed, None).await
    };
    let (backup, idle) = tokio::join!(backup::run(testbed, length), idling);
    [(Scenario::Backup, backup), (Scenario::Idle, idle)]
        .map(|(scenario, outcome)| outcome.unwrap_or_else(|error| scenario.failed(&error)))
}

async fn to_each_kind(
    testbed: &Testbed<'_>,
    rounds: usize,
    options: &Options,
    finish: Finish<'_>,
) -> Result<(), BoxError> {
    let kinds = match &options.kinds[..] {
        [] if testbed.smoke && options.scenarios.is_empty() => &destinations::LIGHT[..],
        [] => <Kind as clap::ValueEnum>::value_variants(),
        named => named,
    };
    // Each kind drains the backlog twice a round, so it is shorter.
    let testbed = Testbed {
        jobs: options.jobs.unwrap_or(testbed.jobs.min(20_000)),
        ..*testbed
    };
    for kind in kinds {
        finish(vec![destinations::run(&testbed, rounds, *kind).await?])?;
    }
    Ok(())
}
