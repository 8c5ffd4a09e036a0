//! `hookgate-bench`: load, baselines and reports. Method, fairness and figures: docs/BENCHMARKS.md.
//!
//! Everything runs on this machine, over loopback, with a Postgres of its own that is removed afterwards.

mod baseline;
mod compare;
mod cost;
mod documents;
mod edge;
mod feed;
mod gateway;
mod ingest;
mod large;
mod load;
mod peers;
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
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The reason why a benchmark has no result, as a sentence.
type Failed = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug, Parser)]
#[command(about = "Measures hookgate beside its baselines, on this machine")]
struct Arguments {
    #[command(subcommand)]
    scenario: Scenario,
}

#[derive(Debug, Subcommand)]
enum Scenario {
    /// Hookgate compared with its peers: recording events, handling them, and both at once.
    Compare(compare::Options),
    /// Durable ingest, compared with pgbench committing the same rows one request at a time.
    Ingest(ingest::Options),
    /// Memory and response times during large unauthenticated bodies and very slow connections.
    Edge(edge::Options),
    /// Memory and the response times of small events while many senders send large ones.
    Large(large::Options),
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
}

#[tokio::main]
async fn main() -> ExitCode {
    let done = match Arguments::parse().scenario {
        Scenario::Ingest(options) => ingest::run(&options).await,
        Scenario::Edge(options) => edge::run(&options).await,
        Scenario::Large(options) => large::run(&options).await,
        Scenario::Gateway(options) => gateway::run(&options).await,
        Scenario::Load(options) => load::run(&options).await,
        Scenario::Compare(options) => compare::run(&options).await,
        Scenario::Feed(options) => feed::run(&options).await.map(drop),
        Scenario::Serve(options) => serve::run(&options).await,
        Scenario::Sink(expected) => sink::run(&expected).await,
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("hookgate-bench: {error}");
            ExitCode::FAILURE
        }
    }
}
