//! `deliveries`: shows received deliveries and their processing results, using the operator API.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::export::{self, Export};
use crate::config::parse_duration;
use crate::operations::lanes;
use crate::operations::sources::cli::secret_name;
use crate::terminal::client::{Api, Client, refuse_unknown_source};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::format::{ago, at_least_one, text_of, time_of, word};
use crate::terminal::id::Id;
use crate::terminal::table::Table;
use crate::terminal::{Invocation, Run};

/// The time limit for a search that reads bodies, unless `--all` is given.
const TIME_LIMIT: Duration = Duration::from_secs(10);

/// See received deliveries and their results
#[derive(Debug, clap::Parser)]
#[command(name = "deliveries")]
pub(crate) enum Command {
    /// List deliveries, newest first
    List(List),
    /// Write deliveries in full, one JSON value per line
    Export(Export),
    /// Show a delivery with its jobs, attempts and history
    Show {
        /// The delivery's id, or the provider's id of the event
        id: Id,
        #[command(flatten)]
        api: Api,
    },
    /// Write a delivery's body, byte for byte as received
    Body {
        /// The delivery's id, or the provider's id of the event
        id: Id,
        /// The file to write to, instead of standard output
        #[arg(short, long, value_name = "FILE")]
        output: Option<PathBuf>,
        #[command(flatten)]
        api: Api,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct List {
    #[command(flatten)]
    filters: Filters,
    /// How many deliveries to show
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = at_least_one)]
    limit: usize,
    /// Show every delivery, however many there are
    #[arg(long, conflicts_with = "limit")]
    all: bool,
    /// Show the chosen deliveries oldest first: the order in which to replay them
    #[arg(long)]
    oldest_first: bool,
    #[command(flatten)]
    api: Api,
}

/// The options that select deliveries.
#[derive(Debug, clap::Args)]
pub(crate) struct Filters {
    /// Only deliveries of this source
    #[arg(long)]
    source: Option<String>,
    /// Only event types that match this pattern, such as "invoice.*"
    #[arg(long)]
    event: Option<String>,
    /// Only deliveries in this state
    #[arg(long, value_parser = ["unhandled", "filtered", "conflict", "pending", "retrying", "dead", "done"])]
    state: Option<String>,
    /// Only deliveries with a failed attempt that will be tried again
    #[arg(long)]
    retrying: bool,
    /// Only deliveries with a job that waits for approval
    #[arg(long)]
    held: bool,
    /// Only deliveries with this id, the provider's or hookgate's
    #[arg(long)]
    id: Option<String>,
    /// Only deliveries with exactly this ordering key, the source's or a handler's own
    #[arg(long, value_name = "KEY", conflicts_with_all = ["id", "operation", "pointer"])]
    key: Option<String>,
    /// Only the webhook or command with this hookgate-operation-id, and its messages and compensations
    #[arg(long, value_name = "ID", conflicts_with_all = ["id", "pointer"])]
    operation: Option<String>,
    /// Only deliveries with a value at this JSON pointer, such as /data/object/id; needs --since or --after
    #[arg(long, value_name = "JSON POINTER")]
    pointer: Option<String>,
    /// Only deliveries whose value at --pointer is this one
    #[arg(long, value_name = "VALUE", requires = "pointer")]
    equals: Option<String>,
    /// Only deliveries received within this period before now, such as 30m, 1h or 2d
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, conflicts_with = "after")]
    since: Option<Duration>,
    /// Only deliveries received from this time on (2026-01-31T12:00:00Z, or a delivery's id)
    #[arg(long, value_name = "TIME")]
    after: Option<String>,
    /// Only deliveries received before this time
    #[arg(long, value_name = "TIME")]
    before: Option<String>,
}

impl Run for Command {
    async fn run(&self, invocation: &Invocation) -> Result<Exit, Failure> {
        match self {
            Command::List(wanted) => list(invocation, wanted).await,
            Command::Export(wanted) => export::run(invocation, wanted).await,
            Command::Show { id, api } => show(invocation, &Client::connect(invocation, api)?, id).await,
            Command::Body { id, output, api } => {
                let client = Client::connect(invocation, api)?;
                let id = id.delivery(&client).await?;
                let bytes = client.bytes(&format!("deliveries/{id}/body")).await?;
                let written = match output {
                    Some(file) => std::fs::write(file, bytes),
                    None => invocation.screen.bytes(&bytes),
                };
                written
                    .map(|()| Exit::Done)
                    .map_err(|error| Failure::no(format!("the body cannot be written: {error}")))
            }
        }
    }
}

async fn list(invocation: &Invocation, wanted: &List) -> Result<Exit, Failure> {
    let client = Client::connect(invocation, &wanted.api)?;
    let most = if wanted.all { usize::MAX } else { wanted.limit };
    let began = Instant::now();
    let is_slow = wanted.filters.pointer.is_some() || wanted.filters.operation.is_some();
    let goes_on = || !is_slow || wanted.all || began.elapsed() < TIME_LIMIT;
    let (mut items, next) = client.list_while_json("deliveries", &wanted.filters.query(), most, goes_on).await?;
    if items.is_empty() {
        refuse_unknown_source(&client, wanted.filters.source.as_deref()).await?;
    }
    if wanted.oldest_first {
        items.reverse();
    }
    if items.is_empty() {
        invocation.screen.line("There is no such delivery.");
    } else {
        invocation.screen.table(&table(&items));
    }
    if next.is_some() && items.len() < most {
        invocation.screen.line(format!(
            "\nThe search ended after {} s. Narrow it with --source, --event, --since or --before, or let --all search everything.",
            TIME_LIMIT.as_secs()
        ));
    } else if next.is_some() {
        invocation
            .screen
            .line(format!("\nThere may be more than these {}: --limit N or --all shows them.", items.len()));
    }
    invocation.screen.value(&json!({"items": items, "more": next.is_some()}));
    Ok(Exit::Done)
}

impl Filters {
    /// These options as query parameters of the API.
    pub(crate) fn query(&self) -> Vec<(&'static str, String)> {
        // `--state retrying` becomes the parameter `retrying`. The API has no such state: it lists these deliveries as
        // `pending`.
        let is_retrying = self.retrying || self.state.as_deref() == Some("retrying");
        let state = self.state.clone().filter(|state| state != "retrying");
        let filters = [
            ("source", &self.source),
            ("event", &self.event),
            ("state", &state),
            ("id", &self.id),
            ("key", &self.key),
            ("operation", &self.operation),
            ("pointer", &self.pointer),
            ("equals", &self.equals),
            ("after", &self.since.and_then(ago).or_else(|| self.after.clone())),
            ("retrying", &is_retrying.then(|| "true".to_owned())),
            ("held", &self.held.then(|| "true".to_owned())),
            ("before", &self.before),
        ];
        filters.into_iter().filter_map(|(name, value)| Some((name, value.clone()?))).collect()
    }
}

fn table(items: &[Value]) -> Table {
    let mut table = Table::new(["DELIVERY", "RECEIVED", "SOURCE", "EVENT", "STATE", "COPIES", "BYTES", "PROVIDER ID"]);
    for item in items {
        table.row([
            text_of(item, "id"),
            time_of(item, "received_at"),
            text_of(item, "source"),
            text_of(item, "event_type"),
            state(item),
            text_of(item, "copies"),
            text_of(item, "body_size"),
            text_of(item, "provider_id"),
        ]);
    }
    table
}

async fn show(invocation: &Invocation, client: &Client, id: &Id) -> Result<Exit, Failure> {
    let id = id.delivery(client).await?;
    let delivery = client.get_json(&format!("deliveries/{id}"), &[]).await?;
    let screen = invocation.screen;
    let for_people = state(&delivery);
    for (label, pointer) in [
        ("delivery", "/id"),
        ("source", "/source"),
        ("event", "/event_type"),
        ("state", "/state"),
        ("received", "/received_at"),
        ("recorded", "/recorded_at"),
        ("provider id", "/provider_id"),
        ("ordering key", "/ordering_key"),
        ("bytes", "/body/size"),
        ("parsed", "/body/parsed"),
        ("sha-256", "/body/sha256"),
        ("copies", "/copies"),
        ("conflicts with", "/conflict_with"),
        ("repeats", "/repeats"),
        ("erased", "/erased_at"),
    ] {
        let value = delivery.pointer(pointer).map(word).unwrap_or_default();
        let value = if pointer == "/state" { for_people.clone() } else { value };
        if !value.is_empty() {
            screen.line(format!("{label:<15} {value}"));
        }
    }
    for (title, table) in
        [("Jobs", jobs(&delivery)), ("Attempts", attempts(&delivery)), ("Timeline", timeline(&delivery))]
    {
        screen.line(format!("\n{title}"));
        screen.table(&table);
    }
    let jobs = delivery["jobs"].as_array().into_iter().flatten();
    for advice in jobs.filter_map(lanes::cli::advice).collect::<BTreeSet<_>>() {
        screen.line(format!("\n{advice}"));
    }
    screen.value(&delivery);
    Ok(Exit::Done)
}

fn jobs(delivery: &Value) -> Table {
    let mut table = Table::new(["HANDLER", "RUN", "STATE", "ATTEMPTS", "DUE", "LANE", "ERROR"]);
    for job in delivery["jobs"].as_array().into_iter().flatten() {
        let is_stopped = job["stopped"].is_string();
        table.row([
            text_of(job, "handler"),
            text_of(job, "run"),
            text_of(job, if is_stopped { "stopped" } else { "state" }),
            text_of(job, "attempt"),
            if is_stopped { String::new() } else { time_of(job, "due") },
            text_of(job, "lane"),
            text_of(job, "error"),
        ]);
    }
    table
}

fn attempts(delivery: &Value) -> Table {
    let mut table = Table::new(["HANDLER", "RUN", "ATTEMPT", "OUTCOME", "STARTED", "STATUS", "ERROR"]);
    for attempt in delivery["attempts"].as_array().into_iter().flatten() {
        table.row([
            text_of(attempt, "handler"),
            text_of(attempt, "run"),
            text_of(attempt, "attempt"),
            text_of(attempt, "outcome"),
            time_of(attempt, "started_at"),
            text_of(attempt, "status"),
            text_of(attempt, "error"),
        ]);
    }
    table
}

fn timeline(delivery: &Value) -> Table {
    let mut table = Table::new(["AT", "WHAT", "WHO", "DETAILS"]);
    for moment in delivery["timeline"].as_array().into_iter().flatten() {
        let what = text_of(moment, "what").replace('_', " ");
        let who = ["handler", "by", "source"].map(|key| text_of(moment, key)).into_iter().find(|who| !who.is_empty());
        let members = ["event", "act", "run", "attempt", "outcome", "status", "decision", "reason", "error"];
        let details =
            [("secret", secret_name(moment))].into_iter().chain(members.map(|key| (key, text_of(moment, key))));
        let details = details.filter(|(_, value)| !value.is_empty());
        let details: Vec<String> = details.map(|(key, value)| format!("{key} {value}")).collect();
        table.row([time_of(moment, "at"), what, who.unwrap_or_default(), details.join(", ")]);
    }
    table
}

/// The state to display. `pending` is replaced by `held`, `halted`, `paused` or `retrying` where one of these applies.
fn state(item: &Value) -> String {
    let state = text_of(item, "state");
    if state == "pending" && item["held"] == true {
        return "held".to_owned();
    }
    if state == "pending" && item["stopped"].is_string() {
        return text_of(item, "stopped");
    }
    if state == "pending" && item["retrying"] == true { "retrying".to_owned() } else { state }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deliveries_are_shown_in_columns_and_what_is_missing_as_a_dash() {
        let items = [json!({
            "id": "0199", "received_at": "2026-01-31T12:00:00.123456Z", "source": "stripe", "event_type": null,
            "state": "pending", "retrying": true, "copies": 2, "body_size": 17, "provider_id": "evt_1",
        })];
        let lines = table(&items).lines(None);
        assert_eq!(
            lines[1].split_whitespace().collect::<Vec<_>>(),
            ["0199", "2026-01-31", "12:00:00.123Z", "stripe", "-", "retrying", "2", "17", "evt_1"]
        );
    }
}
