//! `jobs`: lists unfinished jobs, and cancels them.

use serde_json::{Value, json};

use crate::config::Name;
use crate::plural::counted;
use crate::terminal::client::{Api, Client};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::format::text_of;
use crate::terminal::id::Id;
use crate::terminal::job_count::JobCount;
use crate::terminal::table::Table;
use crate::terminal::{Invocation, Run};

/// See unfinished jobs, and cancel them
#[derive(Debug, clap::Parser)]
#[command(name = "jobs")]
pub(crate) enum Command {
    /// List unfinished jobs, starting with the newest delivery
    List(List),
    /// Cancel jobs: they become dead, and `replay` brings them back
    Cancel(Cancel),
}

#[derive(Debug, clap::Args)]
pub(crate) struct List {
    /// Only jobs in this state
    #[arg(long, value_parser = ["ready", "running", "waiting", "held"])]
    state: Option<String>,
    /// Only jobs of this handler
    #[arg(long)]
    handler: Option<Name>,
    /// Only jobs of this source
    #[arg(long, value_parser = Name::of_source)]
    source: Option<Name>,
    /// Only jobs with this ordering key; applies only to handlers that run their jobs in order
    #[arg(long, value_name = "KEY")]
    lane: Option<String>,
    /// Only jobs that are due now, or only those that are due later
    #[arg(long, value_parser = ["now", "later"])]
    due: Option<String>,
    /// How many jobs to show
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    #[command(flatten)]
    api: Api,
}

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Either --dry-run or --yes is needed. Running jobs are counted but not cancelled, unless you add \
                  --running. Then their results are refused and their writes through cx.tx() are rolled back. \
                  Their effects in other systems are not undone."
)]
pub(crate) struct Cancel {
    #[command(flatten)]
    which: Which,
    /// Only the delivery's event with this index, counted from 0
    #[arg(long, value_name = "N", requires = "delivery")]
    event: Option<u32>,
    /// Only this run of the delivery: 0 is the original run, higher numbers are replays
    #[arg(long, value_name = "N", requires = "delivery")]
    run: Option<u32>,
    /// Cancel running jobs, too
    #[arg(long)]
    running: bool,
    /// The reason, shown with the cancelled jobs
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Only show how many jobs would be cancelled
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Cancel the jobs
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    count: JobCount,
    #[command(flatten)]
    api: Api,
}

#[derive(Debug, clap::Args)]
#[group(required = true, multiple = true)]
struct Which {
    /// Jobs of this delivery: its id, or the provider's id of the event
    #[arg(long, value_name = "ID")]
    delivery: Option<Id>,
    /// Jobs of this handler
    #[arg(long)]
    handler: Option<Name>,
    /// Jobs of this source
    #[arg(long, value_parser = Name::of_source)]
    source: Option<Name>,
}

impl Run for Command {
    async fn run(&self, invocation: &Invocation) -> Result<Exit, Failure> {
        match self {
            Command::List(wanted) => list(invocation, wanted).await,
            Command::Cancel(wanted) => cancel(invocation, wanted).await,
        }
    }
}

async fn list(invocation: &Invocation, wanted: &List) -> Result<Exit, Failure> {
    let client = Client::connect(invocation, &wanted.api)?;
    let (items, next) = client.list_json("jobs", &wanted.filters(), wanted.limit as usize).await?;
    invocation.screen.table(&table(&items));
    if next.is_some() {
        invocation.screen.line(format!("\nThere may be more than these {}: --limit N shows them.", items.len()));
    }
    invocation.screen.value(&json!({"items": items, "more": next.is_some()}));
    Ok(Exit::Done)
}

impl List {
    fn filters(&self) -> Vec<(&'static str, String)> {
        let name = |name: &Option<Name>| name.as_ref().map(|name| name.as_str().to_owned());
        let filters = [
            ("state", self.state.clone()),
            ("handler", name(&self.handler)),
            ("source", name(&self.source)),
            ("lane", self.lane.clone()),
            ("due", self.due.clone()),
        ];
        filters.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
    }
}

async fn cancel(invocation: &Invocation, wanted: &Cancel) -> Result<Exit, Failure> {
    let client = Client::connect(invocation, &wanted.api)?;
    let delivery = match &wanted.which.delivery {
        Some(id) => Some(id.delivery(&client).await?),
        None => None,
    };
    let asked = json!({
        "delivery": delivery,
        "handler": wanted.which.handler.as_ref().map(Name::as_str),
        "source": wanted.which.source.as_ref().map(Name::as_str),
        "event": wanted.event, "run": wanted.run, "running": wanted.running, "reason": wanted.reason,
        "dry_run": !wanted.yes,
    });
    let mut done = client.post_json("jobs/cancel", &wanted.count.added_to(&asked)).await?;
    if !wanted.yes {
        let count = &done["cancelled"];
        if !wanted.dry_run {
            let advice = format!("add --yes --count {count} to confirm");
            return Err(Failure::usage(format!("this would cancel {}", jobs(count.as_i64()))).advise(advice));
        }
        invocation.screen.line(format!("{} would be cancelled.{}", jobs(count.as_i64()), left(&done)));
        invocation.screen.value(&done);
        return Ok(Exit::Done);
    }
    let mut cancelled = done["cancelled"].as_i64().unwrap_or(0);
    while done["more"] == true {
        done = client.post_json("jobs/cancel", &asked).await?;
        cancelled += done["cancelled"].as_i64().unwrap_or(0);
    }
    done["cancelled"] = json!(cancelled);
    invocation.screen.line(format!("{} cancelled.{}", counted(cancelled, "job is", "jobs are"), left(&done)));
    invocation.screen.value(&done);
    Ok(Exit::Done)
}

fn jobs(count: Option<i64>) -> String {
    counted(count.unwrap_or(0), "job", "jobs")
}

/// Returns a message saying how many jobs were not cancelled because they are running. Empty if there are none.
fn left(done: &Value) -> String {
    match done["running"].as_i64() {
        Some(running) if running > 0 => format!(" {running} still running: --running cancels them too."),
        _ => String::new(),
    }
}

fn table(items: &[Value]) -> Table {
    let mut table = Table::new(["DELIVERY", "EVENT", "RUN", "SOURCE", "HANDLER", "STATE", "DUE", "FAILURES", "LANE"]);
    for job in items {
        let state = match job["paused"] == true && job["state"] != "running" {
            true => format!("{} (paused)", text_of(job, "state")),
            false => text_of(job, "state"),
        };
        table.row([
            text_of(job, "delivery"),
            job["event"].to_string(),
            job["run"].to_string(),
            text_of(job, "source"),
            text_of(job, "handler"),
            state,
            text_of(job, "due"),
            job["failures"].to_string(),
            text_of(job, "lane"),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_that_a_pause_holds_says_so() {
        let job = |state: &str| {
            json!({"delivery": "d", "event": 0, "run": 0, "source": "stripe", "handler": "mail", "state": state,
                   "paused": true, "due": "T", "failures": 2, "lane": null})
        };
        assert_eq!(
            table(&[job("ready"), job("running")]).lines(None),
            [
                "DELIVERY  EVENT  RUN  SOURCE  HANDLER  STATE           DUE  FAILURES  LANE",
                "d         0      0    stripe  mail     ready (paused)  T    2         -",
                "d         0      0    stripe  mail     running         T    2         -",
            ]
        );
    }
}
