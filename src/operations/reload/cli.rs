//! `reload`: asks a running gateway to reload its configuration.

use serde_json::{Value, json};

use crate::terminal::client::{Api, Client};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::{Invocation, Run};

/// Reload a running gateway's configuration and secrets
#[derive(Debug, clap::Parser)]
#[command(
    name = "reload",
    after_help = "The gateway reads its own file and secrets again, on its own machine. It applies everything or \
                  nothing. If you run several gateways, reload each one. Exits with 1 if the file is refused, \
                  or if events are routed otherwise than it says."
)]
pub(crate) struct Args {
    /// Put this gateway's file in force, even if it has not changed or a higher release is in force
    #[arg(long)]
    force: bool,
    /// Also apply changes that turn senders away or open the operator API
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    api: Api,
}

impl Run for Args {
    async fn run(&self, invocation: &Invocation) -> Result<Exit, Failure> {
        // Send only the flags that are set, because a gateway of an earlier release refuses members that it does not know.
        let flags = [("force", self.force), ("yes", self.yes)].into_iter().filter(|(_, is_set)| *is_set);
        let asked = Value::Object(flags.map(|(flag, _)| (flag.to_owned(), json!(true))).collect());
        let done = Client::connect(invocation, &self.api)?.post_json("reload", &asked).await?;
        let changes: Vec<&str> = done["changes"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        if changes.is_empty() {
            invocation.screen.line(if self.force { "The file had not changed." } else { "Nothing had changed." });
        }
        changes.iter().for_each(|line| invocation.screen.line(line));
        for warning in done["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            invocation.screen.line(format!("warning: {warning}"));
        }
        if self.force && done["in_force"] == true {
            invocation.screen.line("The file is in force.");
        }
        invocation.screen.value(&done);
        Ok(if done["routed_otherwise"] == true { Exit::No } else { Exit::Done })
    }
}
