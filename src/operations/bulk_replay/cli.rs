//! `replays`: lists the replays of many deliveries, and pauses, resumes or cancels one.

use serde_json::Value;

use crate::terminal::client::{Api, Client};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::format::text_of;
use crate::terminal::table::Table;
use crate::terminal::{Invocation, Run};

/// See bulk replays, and pause, resume or cancel one
#[derive(Debug, clap::Parser)]
#[command(name = "replays")]
pub(crate) enum Command {
    /// List the newest replays of many deliveries, with their progress
    List {
        #[command(flatten)]
        api: Api,
    },
    /// Pause a replay; jobs that it queued already still run
    Pause(One),
    /// Continue a paused replay
    Resume(One),
    /// End a replay; jobs that it queued already still run
    Cancel(One),
}

#[derive(Debug, clap::Args)]
pub(crate) struct One {
    /// The replay's number
    number: u32,
    #[command(flatten)]
    api: Api,
}

impl Run for Command {
    async fn run(&self, invocation: &Invocation) -> Result<Exit, Failure> {
        let (one, act) = match self {
            Command::List { api } => return list(invocation, api).await,
            Command::Pause(one) => (one, "pause"),
            Command::Resume(one) => (one, "resume"),
            Command::Cancel(one) => (one, "cancel"),
        };
        let client = Client::connect(invocation, &one.api)?;
        let replay = client.post_json(&format!("replays/{}/{act}", one.number), &Value::Null).await?;
        invocation.screen.table(&table(std::slice::from_ref(&replay)));
        invocation.screen.value(&replay);
        Ok(Exit::Done)
    }
}

async fn list(invocation: &Invocation, api: &Api) -> Result<Exit, Failure> {
    let page = Client::connect(invocation, api)?.get_json("replays", &[]).await?;
    invocation.screen.table(&table(page["items"].as_array().map(Vec::as_slice).unwrap_or_default()));
    invocation.screen.value(&page);
    Ok(Exit::Done)
}

fn table(items: &[Value]) -> Table {
    let mut table = Table::new(["REPLAY", "STATE", "DELIVERIES", "OF", "RATE", "ASKED AT", "BY", "REASON"]);
    for replay in items {
        table.row([
            replay["id"].to_string(),
            text_of(replay, "state"),
            replay["replayed"].to_string(),
            replay["expected"].to_string(),
            replay["rate"].to_string(),
            text_of(replay, "asked_at"),
            text_of(replay, "asked_by"),
            text_of(replay, "reason"),
        ]);
    }
    table
}
