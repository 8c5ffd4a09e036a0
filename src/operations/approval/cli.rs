//! `held`: lists the jobs that wait for approval, and approves, confirms or rejects them.

use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::config::Name;
use crate::terminal::client::{Api, Client};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::format::text_of;
use crate::terminal::table::Table;
use crate::terminal::{Invocation, Run};

/// See the jobs that wait for approval, and approve, confirm or reject them
#[derive(Debug, clap::Parser)]
#[command(name = "held")]
pub(crate) enum Command {
    /// List held jobs, newest first, or jobs that were already decided
    List(List),
    /// Let a held job run; a call that it is held for is made again
    Approve(Decision),
    /// Say that the call which a job is held for did happen, so that it is not made again
    Confirm(Confirmation),
    /// Reject a held job and mark it dead; `replay` can queue it again
    Reject(Decision),
}

#[derive(Debug, clap::Args)]
pub(crate) struct List {
    /// Only jobs in this state
    #[arg(long, value_parser = super::sql::STATES, default_value = "waiting")]
    state: String,
    /// Only jobs of this handler
    #[arg(long)]
    handler: Option<Name>,
    /// How many jobs to show
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    #[command(flatten)]
    api: Api,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Decision {
    /// The number that `list` shows
    id: u32,
    /// The reason for the decision; it is stored together with your token's name
    #[arg(long, value_name = "TEXT")]
    reason: String,
    #[command(flatten)]
    api: Api,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Confirmation {
    /// The call's result: what the step returns to its handler, or what a forward's destination would have answered
    #[arg(long, value_name = "JSON", value_parser = result)]
    result: Option<Box<RawValue>>,
    #[command(flatten)]
    decision: Decision,
}

/// Keeps the JSON as it was written, so that no digit of a number is lost.
fn result(text: &str) -> Result<Box<RawValue>, String> {
    serde_json::from_str(text)
        .map_err(|error| format!(r#"write JSON, such as '{{"id": "ch_1"}}' or '"ch_1"': {error}"#))
}

#[derive(serde::Serialize)]
struct Said<'a> {
    reason: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    result: Option<&'a RawValue>,
}

impl Run for Command {
    async fn run(&self, invocation: &Invocation) -> Result<Exit, Failure> {
        let (verb, told, Decision { id, reason, api }, result) = match self {
            Command::List(wanted) => return list(invocation, wanted).await,
            Command::Approve(decision) => ("approve", "is approved, and runs", decision, None),
            Command::Confirm(Confirmation { decision, result }) => {
                ("confirm", "is confirmed: its call is not made again", decision, result.as_deref())
            }
            Command::Reject(decision) => ("reject", "is rejected", decision, None),
        };
        let client = Client::connect(invocation, api)?;
        let done = client.post_json(&format!("held/{id}/{verb}"), &Said { reason, result }).await?;
        invocation.screen.line(format!("Job {id} {told}."));
        invocation.screen.value(&done);
        Ok(Exit::Done)
    }
}

async fn list(invocation: &Invocation, wanted: &List) -> Result<Exit, Failure> {
    let client = Client::connect(invocation, &wanted.api)?;
    let mut filters = vec![("state", wanted.state.clone())];
    filters.extend(wanted.handler.as_ref().map(|name| ("handler", name.as_str().to_owned())));
    let (items, next) = client.list_json("held", &filters, wanted.limit as usize).await?;
    invocation.screen.table(&table(&items));
    // The table cuts long cells short, and a person must see all of a call before deciding on it.
    for job in items.iter().filter(|job| job["state"] == "waiting" && job["why"].is_string()) {
        invocation.screen.line(format!("\nJob {}: {}", text_of(job, "id"), text_of(job, "why")));
    }
    invocation.screen.value(&json!({"items": items, "more": next.is_some()}));
    Ok(Exit::Done)
}

fn table(items: &[Value]) -> Table {
    let mut table = Table::new(["ID", "HELD AT", "HANDLER", "EVENT", "DELIVERY", "STATE", "BY", "WHY"]);
    for job in items {
        let why = if job["reason"].is_null() { text_of(job, "why") } else { text_of(job, "reason") };
        table.row([
            text_of(job, "id"),
            text_of(job, "held_at"),
            text_of(job, "handler"),
            text_of(job, "event_type"),
            text_of(job, "delivery"),
            text_of(job, "state"),
            text_of(job, "decided_by"),
            why,
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_tells_what_happened_or_who_decided() {
        let job = |id: u32, more: Value| {
            let mut job = json!({"id": id, "held_at": "T", "handler": "pay", "event_type": "order", "delivery": "d", "state": "waiting"});
            job.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            job
        };
        let tried = job(1, json!({"why": "no answer came"}));
        let decided =
            job(2, json!({"state": "rejected", "decided_by": "ann", "why": "no answer came", "reason": "a test"}));
        assert_eq!(
            table(&[tried, decided]).lines(None),
            [
                "ID  HELD AT  HANDLER  EVENT  DELIVERY  STATE     BY   WHY",
                "1   T        pay      order  d         waiting   -    no answer came",
                "2   T        pay      order  d         rejected  ann  a test",
            ]
        );
    }
}
