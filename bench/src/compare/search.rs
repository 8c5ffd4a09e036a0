//! `search`: fills a database with a month of deliveries, times what operators ask of it, and measures what recording
//! loses.

mod fill;
mod questions;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use tokio::signal::unix::{SignalKind, signal};

use super::hookgate::{Handlers, Hookgate};
use super::outcome::{Outcome, Spread};
use super::replay::Operator;
use super::testbed::Testbed;
use crate::disturbance::Watch;
use crate::postgres::Postgres;
use crate::runner::TimeLimits;
use crate::{BoxError, load, processor};
use fill::History;

const DATABASE: &str = "search";
/// A database without history, to compare recording with.
const EMPTY: &str = "search_empty";

/// The arguments of `search`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The numbers of deliveries over 30 days. Each is measured separately.
    #[arg(long, value_delimiter = ',', default_value = "1000000,10000000", value_parser = clap::value_parser!(i64).range(30_000..))]
    deliveries: Vec<i64>,
    /// The size of each body. It is not compressed, so the database needs about 600 bytes more for each delivery.
    #[arg(long, default_value_t = 800)]
    body_bytes: i32,
    /// The number of rounds of recording, with and without history in turn.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// The parent of the temporary data folder. Choose a folder on the disk that you want to measure.
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    folder: PathBuf,
}

/// Runs the scenario for each size on a temporary Postgres server, which is removed even if the run fails.
pub(crate) async fn run(options: &Options) -> Result<(), BoxError> {
    let (mut interrupted, mut terminated) = (
        signal(SignalKind::interrupt())?,
        signal(SignalKind::terminate())?,
    );
    let postgres = Postgres::start(&options.folder).await?;
    let measured = tokio::select! {
        measured = each_size(options, &postgres) => measured,
        _ = interrupted.recv() => Err("interrupted".into()),
        _ = terminated.recv() => Err("terminated".into()),
    };
    postgres.remove().await?;
    measured
}

async fn each_size(options: &Options, postgres: &Postgres) -> Result<(), BoxError> {
    let time_limits = TimeLimits {
        stalled: Duration::from_secs(20),
        longest: Duration::from_secs(300),
    };
    let testbed = Testbed {
        postgres,
        jobs: 0,
        places: 10,
        time_limits,
        peers: time_limits,
        smoke: false,
        without: &[],
    };
    println!(
        "{}; load average {:.2}",
        processor::machine(),
        processor::load_average()
    );
    for &deliveries in &options.deliveries {
        println!(
            "\n{deliveries} deliveries over 30 days, bodies of {} bytes",
            options.body_bytes
        );
        let history = History {
            each_day: deliveries / 30,
            days: 30,
            body_bytes: options.body_bytes,
        };
        let watch = Watch::start();
        let outcome = measure(&testbed, history, options.rounds).await?;
        for (name, figure) in &outcome.ours.figures {
            println!("  {name:<36}{figure:>10.1}");
        }
        println!("{}", watch.end()?);
        if let Some(check) = outcome.checks.iter().find(|check| !check.ok) {
            return Err(format!("{}: {}", check.name, check.found).into());
        }
    }
    Ok(())
}

/// The scenario of `compare`: one million deliveries.
pub(super) async fn compared(testbed: &Testbed<'_>, rounds: usize) -> Result<Outcome, BoxError> {
    let (each_day, days) = if testbed.smoke {
        (6_000, 2)
    } else {
        (33_333, 30)
    };
    measure(
        testbed,
        History {
            each_day,
            days,
            body_bytes: 800,
        },
        rounds,
    )
    .await
}

async fn measure(
    testbed: &Testbed<'_>,
    history: History,
    rounds: usize,
) -> Result<Outcome, BoxError> {
    let mut outcome = Outcome {
        name: "search",
        ..Outcome::default()
    };
    // The handler has an ordering key of its own. No gateway runs it afterwards.
    let declared = Hookgate::idle_handler(0, 1);
    let gateway = Hookgate {
        handlers: Handlers::Forwards {
            count: 0,
            ordered: 0,
            places: None,
        },
        ..declared.clone()
    };
    declared.declare(testbed, DATABASE).await?;
    testbed.copy(DATABASE, EMPTY).await?;
    let pool = testbed.connect(DATABASE).await?;
    history.fill(&pool).await?;
    testbed.vacuum_analyze(DATABASE).await?;

    let began = Instant::now();
    let (running, listening) = gateway
        .start_gateway(testbed, DATABASE, r#"["ingest", "operator"]"#, None)
        .await?;
    history.wait_for_upkeep(&pool).await?;
    outcome
        .ours
        .figure("upkeep_catching_up_s", began.elapsed().as_secs_f64());
    outcome.ours.figure(
        "upkeep_bytes_per_delivery",
        history.upkeep_bytes(&pool).await?,
    );
    questions::ask(
        &Operator(listening.operator.ok_or("no operator listener")?),
        history,
        &mut outcome,
    )
    .await?;
    running.stop().await?;

    let mut losses = Vec::new();
    for _ in 0..rounds {
        losses.push(loss(testbed, &gateway).await?);
    }
    let Spread { median, min, max } = Spread::new(losses);
    for (name, percent) in [("", median), ("least_", min), ("most_", max)] {
        outcome
            .ours
            .figure(&format!("recording_loss_{name}percent"), percent);
    }
    if !testbed.smoke {
        history.undo_yesterday(&pool).await?;
        outcome.ours.figure(
            "recording_loss_indexing_percent",
            loss(testbed, &gateway).await?,
        );
    }
    pool.close().await;
    testbed.remove(DATABASE).await?;
    testbed.remove(EMPTY).await?;
    Ok(outcome)
}

/// By how many percent recording is slower with the history than without.
async fn loss(testbed: &Testbed<'_>, gateway: &Hookgate) -> Result<f64, BoxError> {
    let (connections, seconds) = if testbed.smoke { (4, 0) } else { (128, 6) };
    let rate = async |database: &str| -> Result<f64, BoxError> {
        sqlx::query("checkpoint")
            .execute(&testbed.postgres.pool)
            .await?;
        let (running, listening) = gateway
            .start_gateway(testbed, database, r#"["ingest"]"#, None)
            .await?;
        let sent = load::send(
            listening.ingest.ok_or("no ingest listener")?,
            connections,
            seconds,
        )
        .await?;
        running.stop().await?;
        Ok(sent.acked as f64 / sent.elapsed.as_secs_f64())
    };
    let without = rate(EMPTY).await?;
    Ok(100.0 * (1.0 - rate(DATABASE).await? / without))
}
