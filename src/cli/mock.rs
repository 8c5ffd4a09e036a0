//! `mock`: simulates an API that honours `Idempotency-Key`.

use std::net::SocketAddr;
use std::path::PathBuf;

use hookgate_client::{Exit, Failure, Invocation, sanitize};
use hookgate_probe::{Call, Mock, Routes};
use serde_json::json;

use super::probe::{read, refused};
use super::serve::Stop;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "GET /mock/state returns the number of effects and all requests. Press Ctrl-C to stop."
)]
pub(super) struct Args {
    /// A TOML file with the routes and their responses
    routes: PathBuf,
    /// The address to listen on; port 0 picks a free port
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:4010", value_parser = hookgate_config::listen_address::parse)]
    listen: SocketAddr,
}

pub(super) async fn run(invocation: &Invocation, args: &Args) -> Result<Exit, Failure> {
    let routes =
        Routes::read(&read(&args.routes)?).map_err(|error| refused(&args.routes, error))?;
    let stop = Stop::listen()?;
    let screen = invocation.screen;
    let mock = Mock::start(routes, args.listen, move |call| screen.line(line(call)))
        .await
        .map_err(|error| {
            Failure::no(format!("{} can't be listened on: {error}", args.listen))
                .advise("choose another with --listen")
        })?;
    screen.line(mock.url());
    screen.value(&json!({"url": mock.url()}));
    stop.signalled().await;
    Ok(Exit::Done)
}

fn line(call: &Call) -> String {
    let key = call
        .key
        .as_ref()
        .map(|key| format!("  key {key}"))
        .unwrap_or_default();
    let replayed = if call.replayed { "  replayed" } else { "" };
    let lost = if call.lost { "  answer lost" } else { "" };
    sanitize(&format!(
        "{}  {} {}{key}{replayed}{lost}",
        call.status, call.method, call.path
    ))
}
