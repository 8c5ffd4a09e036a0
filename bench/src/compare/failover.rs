//! The `failover` scenario: two gateways on a replicated Postgres take steady traffic while the primary, a gateway and
//! the bucket are lost. docs/contributing/benchmarks/failover.md describes the method.

mod drill;
mod ledger;
mod traffic;
mod verdict;

use std::collections::HashSet;
use std::ffi::OsStr;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use sqlx::{Connection, PgConnection};

use super::outcome::{Outcome, Side};
use crate::cluster::{Cluster, SECRET};
use crate::{BoxError, failover_gateway};
use drill::{Drill, Timeline};
use ledger::{Sent, Stored};
use traffic::Traffic;

const RECEIPTS: &str = "select d.provider_id::bigint from hookgate.receipts r \
                        join hookgate.deliveries d on d.id = r.delivery";
const RUNS: &str = "select event::bigint from public.bench_runs order by position";
const UNFINISHED: &str = "select count(*) from hookgate.jobs";

/// The arguments of `compare` that only this scenario reads.
#[derive(Debug, clap::Args)]
#[group(id = "failover")]
#[command(next_help_heading = "Options of the scenario `failover`")]
pub(super) struct Options {
    /// The gateways' intake log. `local` and `off` are baselines, with which the checks fail.
    #[arg(long, default_value = "s3", value_parser = ["s3", "local", "off"])]
    log: String,
    /// Names all three Postgres nodes in the gateways' URL, instead of HAProxy.
    #[arg(long)]
    several_hosts: bool,
    /// Events a second [default: 200; smoke: 5].
    #[arg(long, value_parser = clap::value_parser!(u32).range(2..=10_000))]
    rate: Option<u32>,
    /// Leaves the cluster's folder behind, with the logs of all servers.
    #[arg(long)]
    keep: bool,
}

/// Runs the scenario on a cluster of its own under `folder`. Unless it `is_named` on the command line, it is skipped in
/// a smoke run and where the cluster's programs can't be installed.
pub(super) async fn run(
    options: &Options,
    folder: &Path,
    smoke: bool,
    is_named: bool,
) -> Result<Outcome, BoxError> {
    let skipped = |reason: String| Outcome {
        name: "failover",
        ours: Side::skipped(reason),
        ..Outcome::default()
    };
    if !is_named && smoke {
        return Ok(skipped(
            "it needs a cluster: run `compare failover --smoke`".to_owned(),
        ));
    }
    if !is_named && let Err(error) = Cluster::install(false).await {
        return Ok(skipped(
            error
                .to_string()
                .split_whitespace()
                .collect::<Vec<_>>()
                .join(" "),
        ));
    }
    // While requests wait for the intake log, hundreds of connections are open.
    let files = getrlimit(Resource::Nofile);
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: files.maximum,
            ..files
        },
    )?;

    let cluster = start(options, folder, smoke).await?;
    let measured = measure(
        &cluster,
        options.rate.unwrap_or(if smoke { 5 } else { 200 }),
        smoke,
    )
    .await;
    if options.keep {
        println!("The logs are in {}.", cluster.folder().display());
    }
    cluster.stop().await?;
    measured
}

async fn start(options: &Options, folder: &Path, smoke: bool) -> Result<Cluster, BoxError> {
    let program = std::env::current_exe()?;
    let mut arguments: Vec<&OsStr> = vec!["--log".as_ref(), options.log.as_ref()];
    arguments.extend(
        options
            .several_hosts
            .then_some(OsStr::new("--several-hosts")),
    );
    arguments.extend(options.keep.then_some(OsStr::new("--keep")));
    arguments.extend([
        "--hookgate".as_ref(),
        program.as_os_str(),
        "failover-gateway".as_ref(),
    ]);
    let mut sources =
        format!("[source.github]\nprovider = \"github\"\nsecrets = [{{ env = \"{SECRET}\" }}]\n");
    if smoke {
        sources += "[recorder]\ntimeout = \"9s\"\n";
    }
    Cluster::start(folder, &arguments, &sources).await
}

async fn measure(cluster: &Cluster, rate: u32, smoke: bool) -> Result<Outcome, BoxError> {
    let [first, second] = cluster.gateways() else {
        return Err("the cluster does not have two gateways".into());
    };
    sqlx::query(failover_gateway::RUNS)
        .execute(&mut connect(cluster).await?)
        .await?;
    println!("{:<17}{rate} events a second", "failover");

    let traffic = Traffic::start([first.ingest(), second.ingest()], rate)?;
    let pause = Duration::from_secs(if smoke { 2 } else { 5 });
    let mut drill = Drill {
        cluster,
        traffic: &traffic,
        pause,
        timeline: Timeline::default(),
    };
    let is_bucket_killed = drill.inflict_faults().await?;
    if is_bucket_killed && !smoke {
        drill.bring_bucket_back().await?;
    }
    let timeline = drill.timeline;
    let sent = traffic.stop().await?;
    let stored = if is_bucket_killed && smoke {
        // The bucket takes 20 s to start, and is needed only if it holds a request.
        tokio::select! {
            stored = settled(cluster, &sent) => stored?,
            Err(error) = cluster.act("start", "bucket") => return Err(error),
        }
    } else {
        settled(cluster, &sent).await?
    };

    let starts: Vec<Duration> = timeline.phases.iter().map(|(_, start)| *start).collect();
    let phases = ledger::by_phase(&sent, &stored, &starts);
    verdict::print(&timeline, &phases);
    Ok(verdict::outcome(&timeline, &phases, smoke))
}

/// Reads the database once every acknowledged event has run, or nothing has happened for longer than a rescue takes.
async fn settled(cluster: &Cluster, sent: &[Sent]) -> Result<Stored, BoxError> {
    const STALLED: Duration = Duration::from_secs(90);
    let (mut runs, mut progressed) = (0, Instant::now());
    loop {
        let is_stalled = progressed.elapsed() > STALLED;
        match read(cluster).await {
            Ok((stored, unfinished)) => {
                let ran: HashSet<&usize> = stored.runs.iter().collect();
                let is_due = |(event, request): (usize, &Sent)| {
                    request.is_acknowledged() && !ran.contains(&event)
                };
                if stored.runs.len() > runs {
                    (runs, progressed) = (stored.runs.len(), Instant::now());
                } else if is_stalled || (unfinished == 0 && !sent.iter().enumerate().any(is_due)) {
                    return Ok(stored);
                }
            }
            Err(error) if is_stalled => return Err(error),
            // On a busy machine, Patroni may replace the primary by itself.
            Err(_) => {}
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// What is stored, and the number of unfinished jobs, from one snapshot.
async fn read(cluster: &Cluster) -> Result<(Stored, i64), BoxError> {
    let mut connection = connect(cluster).await?;
    let mut snapshot = connection
        .begin_with("begin isolation level repeatable read")
        .await?;
    let events = |rows: Vec<i64>| {
        rows.into_iter()
            .map(usize::try_from)
            .collect::<Result<Vec<_>, _>>()
    };
    let receipts = events(
        sqlx::query_scalar(RECEIPTS)
            .fetch_all(&mut *snapshot)
            .await?,
    )?;
    let runs = events(sqlx::query_scalar(RUNS).fetch_all(&mut *snapshot).await?)?;
    let unfinished = sqlx::query_scalar(UNFINISHED)
        .fetch_one(&mut *snapshot)
        .await?;
    Ok((Stored { receipts, runs }, unfinished))
}

async fn connect(cluster: &Cluster) -> Result<PgConnection, BoxError> {
    Ok(PgConnection::connect(&cluster.primary().await?.url).await?)
}
