//! `pause` and `resume`: stop and restart handlers. The gateway still receives webhooks while handlers are paused.

use serde_json::{Value, json};

use crate::config::Name;
use crate::terminal::client::{Api, Client};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::format::text_of;
use crate::terminal::table::Table;
use crate::terminal::{Invocation, Run};

/// Pause handlers; webhooks are still received
#[derive(Debug, clap::Parser)]
#[command(
    name = "pause",
    after_help = "Running jobs finish. New events are still received and queued. A pause lasts until you resume \
                  it, even across restarts and deploys. A handler runs only if no pause covers it or its source, \
                  including `pause --all`."
)]
pub(crate) struct Pause {
    #[command(flatten)]
    what: What,
    /// The reason, shown with the pause
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    api: Api,
}

/// Let paused handlers start again
#[derive(Debug, clap::Parser)]
#[command(
    name = "resume",
    after_help = "Ends the pause of just this scope: `resume --all` leaves a pause of one source in force."
)]
pub(crate) struct Resume {
    #[command(flatten)]
    what: What,
    #[command(flatten)]
    api: Api,
}

#[derive(Debug, clap::Args)]
#[group(required = true, multiple = true)]
struct What {
    /// Every handler on every source
    #[arg(long, conflicts_with_all = ["source", "handler"])]
    all: bool,
    /// Every handler on this source; with --handler, only that handler on this source
    #[arg(long, value_name = "SOURCE", value_parser = Name::of_source)]
    source: Option<Name>,
    /// This handler on every source
    #[arg(long, value_name = "HANDLER")]
    handler: Option<Name>,
}

impl What {
    fn asked(&self) -> Value {
        match self.all {
            true => json!({"all": true}),
            false => json!({
                "source": self.source.as_ref().map(Name::as_str), "handler": self.handler.as_ref().map(Name::as_str),
            }),
        }
    }

    fn subject(&self) -> String {
        match (&self.source, &self.handler) {
            (Some(source), Some(handler)) => format!("Handler {} on source {}", handler.as_str(), source.as_str()),
            (Some(source), None) => format!("Source {}", source.as_str()),
            (None, Some(handler)) => format!("Handler {}", handler.as_str()),
            (None, None) => "Everything".to_owned(),
        }
    }
}

impl Run for Pause {
    async fn run(&self, invocation: &Invocation) -> Result<Exit, Failure> {
        let mut asked = self.what.asked();
        asked["reason"] = json!(self.reason);
        let done = Client::connect(invocation, &self.api)?.post_json("pause", &asked).await?;
        let what = match done["changed"] == true {
            true => "is paused",
            false => "was paused already",
        };
        print_result(invocation, &format!("{} {what}.", self.what.subject()), &done);
        Ok(Exit::Done)
    }
}

impl Run for Resume {
    async fn run(&self, invocation: &Invocation) -> Result<Exit, Failure> {
        let done = Client::connect(invocation, &self.api)?.post_json("resume", &self.what.asked()).await?;
        let what = match done["changed"] == true {
            true => "is resumed",
            false => "was not paused",
        };
        print_result(invocation, &format!("{} {what}.", self.what.subject()), &done);
        Ok(Exit::Done)
    }
}

fn print_result(invocation: &Invocation, sentence: &str, done: &Value) {
    let screen = invocation.screen;
    screen.line(sentence);
    let pauses = done["pauses"].as_array().cloned().unwrap_or_default();
    match pauses.is_empty() {
        true => screen.line("Nothing is paused now."),
        false => {
            screen.line("Paused now:\n");
            screen.table(&table(&pauses));
        }
    }
    screen.value(done);
}

fn table(pauses: &[Value]) -> Table {
    let mut table = Table::new(["WHAT", "SINCE", "BY", "REASON"]);
    for pause in pauses {
        let (source, handler) = (text_of(pause, "source"), text_of(pause, "handler"));
        let what = match text_of(pause, "scope").as_str() {
            "source" => format!("source {source}"),
            "handler" => format!("handler {handler}"),
            "subscription" => format!("handler {handler} on source {source}"),
            _ => "everything".to_owned(),
        };
        table.row([what, text_of(pause, "paused_at"), text_of(pause, "paused_by"), text_of(pause, "reason")]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_pause_in_force_is_shown_with_who_and_why() {
        let pauses = [
            json!({"scope": "all", "paused_at": "T", "paused_by": "ops", "reason": "migration"}),
            json!({"scope": "subscription", "source": "stripe", "handler": "mail", "paused_at": "U", "paused_by": "ops"}),
        ];
        assert_eq!(
            table(&pauses).lines(None),
            [
                "WHAT                           SINCE  BY   REASON",
                "everything                     T      ops  migration",
                "handler mail on source stripe  U      ops  -",
            ]
        );
    }
}
