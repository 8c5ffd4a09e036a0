//! `failover-gateway`: the gateway of the scenario `failover`. Its ordered handler writes one row for each event
//! through `cx.tx()`. Those rows outlive killed gateways and primaries, and show what ran and in which order.

use std::path::PathBuf;

use hookgate::config::{LoadOptions, Mode, Settings};
use hookgate::{Context, Gateway, HandlerError, Order, Raw, on, telemetry};

use crate::BoxError;
use crate::tally::KEY;

/// The table that the handler writes to.
pub(crate) const RUNS: &str =
    "create table public.bench_runs (position bigserial primary key, event text)";

/// The arguments of the `failover-gateway` process, which are those that the cluster gives to `hookgate`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    #[arg(value_enum)]
    task: Task,
    #[arg(long)]
    config: PathBuf,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Task {
    Migrate,
    Serve,
}

/// The entry point of the `failover-gateway` subprocess. It serves until it is killed.
pub(crate) async fn run(options: &Options) -> Result<(), BoxError> {
    let settings = Settings::load(&LoadOptions::of_process(
        Some(options.config.clone()),
        Mode::Serve,
    ))?;
    telemetry::init(telemetry::Format::Text, "info")?;
    let ordered = on("github", &["*"])
        .name("record-runs")
        .order(Order::Lane)
        .ordering_key(&[format!("header:{KEY}")]);
    let gateway = Gateway::builder()
        .settings(settings)
        .handler(ordered.run(record_run));
    match options.task {
        Task::Migrate => gateway.migrate().await?,
        Task::Serve => {
            gateway
                .wait_for_database(true)
                .start()
                .await?
                .stopped()
                .await
        }
    }
    Ok(())
}

async fn record_run(_: Raw, cx: &mut Context) -> Result<(), HandlerError> {
    let event = cx.delivery().event_id().map(str::to_owned);
    sqlx::query("insert into public.bench_runs (event) values ($1)")
        .bind(event)
        .execute(cx.tx().await?)
        .await?;
    Ok(())
}
