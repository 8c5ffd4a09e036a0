//! `reload`: asks a running gateway to reload its configuration.

use serde_json::{Value, json};

use super::Invocation;
use super::api_client::{Api, Client};
use super::exit::{Exit, Failure};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "The gateway reads its own file and secrets again, on its own machine. It applies everything or \
                  nothing. If you run several gateways, reload each one."
)]
pub(super) struct Args {
    #[command(flatten)]
    api: Api,
}

pub(super) async fn run(invocation: &Invocation, args: &Args) -> Result<Exit, Failure> {
    let done = Client::connect(invocation, &args.api)?.post("reload", &json!({})).await?;
    let changes: Vec<&str> = done["changes"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    if changes.is_empty() {
        invocation.screen.line("Nothing had changed.");
    }
    changes.iter().for_each(|line| invocation.screen.line(line));
    invocation.screen.value(&done);
    Ok(Exit::Done)
}
