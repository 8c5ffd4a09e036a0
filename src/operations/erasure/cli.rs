//! `erase`: erases the content of deliveries, and shows the progress.

use std::time::Duration;

use serde_json::{Value, json};
use uuid::Uuid;

use crate::config::parse_duration;
use crate::plural::counted;
use crate::terminal::client::{Api, Client};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::format::{ago, text_of, time_of};
use crate::terminal::table::Table;
use crate::terminal::{Invocation, Run};

/// How often the progress is read.
const TICK: Duration = Duration::from_millis(500);

/// The options that choose deliveries, for an erasure or a legal hold.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct Which {
    /// Deliveries of this source
    #[arg(long)]
    source: Option<String>,
    /// Event types that match this pattern, such as "invoice.*"
    #[arg(long)]
    event: Option<String>,
    /// Deliveries received within this period before now, such as 30m, 1h or 2d
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, conflicts_with = "after")]
    since: Option<Duration>,
    /// Deliveries received from this time on (2026-01-31T12:00:00Z, or a delivery's id)
    #[arg(long, value_name = "TIME")]
    after: Option<String>,
    /// Deliveries received before this time
    #[arg(long, value_name = "TIME")]
    before: Option<String>,
    /// Deliveries with exactly this ordering key, the source's or a handler's own
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    /// The delivery with this id; may be given several times
    #[arg(long = "id", value_name = "ID")]
    ids: Vec<Uuid>,
}

/// The names of the options that select deliveries. The user must pass at least one.
pub(crate) const FILTERS: [&str; 7] = ["source", "event", "since", "after", "before", "key", "ids"];

impl Which {
    /// Converts these options to the filter that the API expects. A replay rounds `--since` down to the minute, but
    /// this filter does not. Rounding would select extra deliveries, and erased content can't be restored.
    pub(crate) fn filter(&self) -> Value {
        json!({
            "source": self.source, "event": self.event, "ordering_key": self.key, "before": self.before,
            "after": self.since.and_then(ago).or_else(|| self.after.clone()),
            "ids": (!self.ids.is_empty()).then_some(&self.ids),
        })
    }
}

/// Permanently erase the content of deliveries
#[derive(Debug, clap::Parser)]
#[command(name = "erase", 
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    group(clap::ArgGroup::new("which").required(true).multiple(true).args(FILTERS)),
    after_help = "Erased content can't be restored. Ids, times and outcomes stay, and a resent event is still recognised as a duplicate. Deliveries under a legal hold are left alone."
)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    which: Which,
    /// Also erase deliveries with waiting jobs, and cancel these jobs
    #[arg(long)]
    unfinished: bool,
    /// The reason, shown with the erasure and in the audit trail
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Only count what would be erased
    #[arg(long)]
    plan: bool,
    /// The number of deliveries that you expect; required if more than 1,000 match
    #[arg(long, value_name = "N", conflicts_with = "plan")]
    count: Option<u64>,
    #[command(flatten)]
    api: Api,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the newest erasures, with their progress
    List {
        #[command(flatten)]
        api: Api,
    },
    /// Stop an erasure; erased content is not restored
    Cancel {
        /// The erasure's number
        number: u32,
        #[command(flatten)]
        api: Api,
    },
}

impl Run for Args {
    async fn run(&self, invocation: &Invocation) -> Result<Exit, Failure> {
        let screen = invocation.screen;
        match &self.command {
            None => {}
            Some(Command::List { api }) => {
                let page = Client::connect(invocation, api)?.get_json("erasures", &[]).await?;
                screen.table(&table(page["items"].as_array().map(Vec::as_slice).unwrap_or_default()));
                screen.value(&page);
                return Ok(Exit::Done);
            }
            Some(Command::Cancel { number, api }) => {
                let client = Client::connect(invocation, api)?;
                let erasure = client.post_json(&format!("erasures/{number}/cancel"), &Value::Null).await?;
                screen.table(&table(std::slice::from_ref(&erasure)));
                screen.value(&erasure);
                return Ok(Exit::Done);
            }
        }
        let client = Client::connect(invocation, &self.api)?;
        let asked = json!({
            "filter": self.which.filter(), "unfinished": self.unfinished, "reason": self.reason, "plan": self.plan,
            "count": self.count,
        });
        let answer = client.post_json("erasures", &asked).await?;
        if self.plan {
            screen.line(summary(&answer, self.unfinished));
            screen.value(&answer);
            return Ok(Exit::Done);
        }
        let erasure = watch(invocation, &client, answer).await?;
        screen.value(&erasure);
        Ok(if erasure["state"] == "done" { Exit::Done } else { Exit::No })
    }
}

/// Waits until the erasure ends. The erasure runs in the gateways, and continues if this command exits.
async fn watch(invocation: &Invocation, client: &Client, mut erasure: Value) -> Result<Value, Failure> {
    let path = format!("erasures/{}", erasure["id"]);
    invocation.screen.line(format!("Erasure {} continues in the gateway if this command exits.", erasure["id"]));
    while erasure["state"] == "running" {
        tokio::time::sleep(TICK).await;
        erasure = client.get_json(&path, &[]).await?;
    }
    invocation.screen.line(result(&erasure));
    Ok(erasure)
}

const NO_MATCH: &str = " Nothing that is stored matches the filter: keys are compared exactly, and what is erased or \
                        expired matches no more.";

/// Says what an erasure did, and why it left anything.
fn result(erasure: &Value) -> String {
    let count = |key: &str| erasure[key].as_i64().unwrap_or_default();
    let mut said = format!(
        "Erasure {} is {}: {} and {} are erased.",
        erasure["id"],
        text_of(erasure, "state"),
        counted(&erasure["erased"], "delivery", "deliveries"),
        counted(&erasure["refusals"], "refused request", "refused requests")
    );
    said += &rest(erasure);
    if count("left_unfinished") > 0 {
        let advice = if erasure["unfinished"] == true { "" } else { ", or cancel waiting ones with --unfinished" };
        said +=
            &format!(" {} have unfinished jobs: erase again when these are done{advice}.", count("left_unfinished"));
    }
    if count("left_held") > 0 {
        said += &format!(" {} are under a legal hold.", count("left_held"));
    }
    let counts = ["erased", "refusals", "messages", "lanes", "left_unfinished", "left_held", "held_refusals"];
    if erasure["state"] == "done" && counts.into_iter().all(|key| count(key) == 0) {
        said += NO_MATCH;
    }
    said
}

/// Describes the counts that have the same names in a plan and in an erasure.
fn rest(counts: &Value) -> String {
    let parts = [
        ("messages", "waiting message is deleted", "waiting messages are deleted"),
        ("lanes", "idle lane loses the key", "idle lanes lose the key"),
        ("held_refusals", "refused request is under a legal hold", "refused requests are under a legal hold"),
    ];
    let said = parts.into_iter().filter(|(key, ..)| counts[key].as_i64() > Some(0));
    said.fold(String::new(), |said, (key, one, many)| format!("{said} {}.", counted(&counts[key], one, many)))
}

fn summary(plan: &Value, unfinished: bool) -> String {
    let count = |key: &str| plan[key].as_i64().unwrap_or_default();
    let mut erased = Vec::new();
    if count("deliveries") > 0 {
        let (oldest, newest) = (time_of(plan, "oldest"), time_of(plan, "newest"));
        let deliveries = counted(count("deliveries"), "delivery", "deliveries");
        erased.push(format!("{deliveries}, received from {oldest} to {newest}"));
    }
    if count("refusals") > 0 {
        erased.push(format!("{} in the quarantine", counted(count("refusals"), "refused request", "refused requests")));
    }
    let how = match count("deliveries") {
        deliveries if deliveries > 1_000 => format!("with --count {deliveries} instead of"),
        _ => "without".to_owned(),
    };
    let mut said = if erased.is_empty() {
        "There is no delivery to erase.".to_owned()
    } else {
        format!("{}. Run it {how} --plan to erase them.", erased.join(", and "))
    };
    said += &rest(plan);
    let left = if unfinished { count("left_unfinished") } else { count("unfinished") };
    if count("unfinished") > left {
        said += &format!(" The unfinished jobs of {} are cancelled.", count("unfinished") - left);
    }
    match (left, unfinished) {
        (0, _) => {}
        (n, true) => said += &format!(" {n} more are left alone: their jobs are running, or have calls to undo."),
        (n, false) => said += &format!(" {n} more have unfinished jobs and are left alone without --unfinished."),
    }
    if count("held") > 0 {
        said += &format!(" {} more are under a legal hold.", count("held"));
    }
    let counts = ["deliveries", "refusals", "messages", "lanes", "unfinished", "held", "held_refusals"];
    if counts.into_iter().all(|key| count(key) == 0) {
        said += NO_MATCH;
    }
    said
}

fn table(items: &[Value]) -> Table {
    let mut table = Table::new(["ERASURE", "STATE", "ERASED", "OF", "UNFINISHED", "HELD", "ASKED AT", "BY", "REASON"]);
    for erasure in items {
        table.row([
            text_of(erasure, "id"),
            text_of(erasure, "state"),
            text_of(erasure, "erased"),
            text_of(erasure, "expected"),
            text_of(erasure, "left_unfinished"),
            text_of(erasure, "left_held"),
            time_of(erasure, "asked_at"),
            text_of(erasure, "asked_by"),
            text_of(erasure, "reason"),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_requests_are_named_and_so_is_the_reason_for_erasing_nothing() {
        let said = summary(&json!({"deliveries": 0, "refusals": 2, "held_refusals": 1}), false);
        assert!(said.starts_with("2 refused requests in the quarantine. Run it without --plan"), "{said}");
        assert!(said.ends_with("1 refused request is under a legal hold."), "{said}");
        assert!(summary(&json!({"deliveries": 0}), false).ends_with(NO_MATCH));
        assert!(result(&json!({"id": 1, "state": "done", "erased": 0, "refusals": 0})).ends_with(NO_MATCH));
    }

    #[test]
    fn a_plan_says_what_is_left_alone_and_how_to_go_on() {
        let plan = |deliveries: i64| json!({"deliveries": deliveries, "unfinished": 2, "held": 3});
        let said = summary(&plan(1), false);
        assert!(said.contains("without --plan") && said.contains("2 more have unfinished jobs"), "{said}");
        assert!(said.contains("3 more are under a legal hold"), "{said}");
        assert!(summary(&plan(1_001), true).contains("with --count 1001 instead of --plan"));
        assert!(summary(&plan(0), true).starts_with("There is no delivery to erase."));
    }
}
