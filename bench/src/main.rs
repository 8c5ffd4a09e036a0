//! `hookgate-bench` generates load, runs baselines and prints reports. docs/BENCHMARKS.md has the method and results.
//!
//! Everything runs on this machine, over loopback, with a Postgres of its own that is removed afterwards.

mod baseline;
mod cluster;
mod compare;
mod cost;
mod disturbance;
mod documents;
mod edge;
mod failover_gateway;
mod feed;
mod floor;
mod gateway;
mod headlines;
mod ingest;
mod large;
mod load;
mod payloads;
mod peers;
mod picture;
mod postgres;
mod processor;
mod report;
mod runner;
mod serve;
mod sink;
mod tally;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// The same allocator as in the `hookgate` program.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// An error that stops a benchmark, with a message for the user.
type BoxError = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug, Parser)]
#[command(about = "Compares hookgate's performance with baselines on this machine")]
struct Arguments {
    #[command(subcommand)]
    scenario: Scenario,
}

#[derive(Debug, Subcommand)]
enum Scenario {
    /// Compares hookgate with similar systems at storing events, handling them, and doing both at once.
    Compare(compare::Options),
    /// Runs the scenarios of `compare` that give the headline figures.
    Headlines(compare::Options),
    /// Prints an SVG of the headline rates in a result.
    Picture(picture::Options),
    /// Compares hookgate's ingest rate with pgbench committing the same rows one request at a time.
    Ingest(ingest::Options),
    /// Measures memory use and latency while clients send large unauthenticated bodies or send very slowly.
    Edge(edge::Options),
    /// Measures memory use and the latency of small events while many clients send large events.
    Large(large::Options),
    /// Compares 100,000 endpoints with one, and thousands of sources in the file with one. The same as `compare many`.
    Many(compare::Options),
    /// Times searches, plans and the overview among millions of deliveries, and what recording loses.
    Search(compare::search::Options),
    /// The measured gateway, in a separate process.
    #[command(hide = true)]
    Gateway(gateway::Options),
    /// The senders, in a separate process.
    #[command(hide = true)]
    Load(load::Options),
    /// The sender of numbered events, in a separate process.
    #[command(hide = true)]
    Feed(feed::Options),
    /// A gateway with a configuration file and a Rust handler that records its runs.
    #[command(hide = true)]
    Serve(serve::Options),
    /// The destination of forwards, which records their requests.
    #[command(hide = true)]
    Sink(tally::Expected),
    /// The minimal receiver of the scenario `end-to-end`.
    #[command(hide = true)]
    Floor(floor::Options),
    /// A gateway of the scenario `failover`, whose handler writes a row for each event.
    #[command(hide = true)]
    FailoverGateway(failover_gateway::Options),
}

#[tokio::main]
async fn main() -> ExitCode {
    let done = match Arguments::parse().scenario {
        Scenario::Ingest(options) => ingest::run(&options).await,
        Scenario::Edge(options) => edge::run(&options).await,
        Scenario::Large(options) => large::run(&options).await,
        Scenario::Search(options) => compare::search::run(&options).await,
        Scenario::Gateway(options) => gateway::run(&options).await,
        Scenario::Load(options) => load::run(&options).await,
        Scenario::Compare(options) => compare::run(&options).await,
        Scenario::Headlines(options) => compare::run(&options.for_headlines()).await,
        Scenario::Picture(options) => picture::run(&options),
        Scenario::Many(options) => compare::run(&options.for_many()).await,
        Scenario::Feed(options) => feed::run(&options).await.map(drop),
        Scenario::Serve(options) => serve::run(&options).await,
        Scenario::Sink(expected) => sink::run(&expected).await,
        Scenario::Floor(options) => floor::run(&options).await,
        Scenario::FailoverGateway(options) => failover_gateway::run(&options).await,
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("hookgate-bench: {error}");
            ExitCode::FAILURE
        }
    }
}
