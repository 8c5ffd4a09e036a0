//! `replay` with a filter instead of an id: replays many deliveries and shows the progress.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use chrono::{DateTime, DurationRound, SecondsFormat, TimeDelta, Utc};
use serde_json::{Value, json};

use crate::config::parse_duration;
use crate::plural::counted;
use crate::terminal::Invocation;
use crate::terminal::client::Client;
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::table::Table;

/// How often the progress is read.
const TICK: Duration = Duration::from_millis(500);
/// The width of the progress bar.
const BAR: usize = 30;

#[derive(Debug, Default, clap::Args)]
#[command(next_help_heading = "Many deliveries")]
pub(crate) struct Many {
    /// Deliveries of this source
    #[arg(long)]
    source: Option<String>,
    /// Event types that match this pattern, such as "invoice.*"
    #[arg(long)]
    event: Option<String>,
    /// Deliveries in this state
    #[arg(long, value_parser = ["unhandled", "filtered", "conflict", "pending", "dead", "done"])]
    state: Option<String>,
    /// Deliveries received within this period before now, such as 30m, 1h or 2d
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, conflicts_with = "after")]
    since: Option<Duration>,
    /// Deliveries received from this time on (2026-01-31T12:00:00Z, or a delivery's id)
    #[arg(long, value_name = "TIME")]
    after: Option<String>,
    /// Deliveries received before this time
    #[arg(long, value_name = "TIME")]
    before: Option<String>,
    /// Deliveries with this ordering key
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    /// Which jobs to run: "failed" runs dead jobs; "unfinished" runs dead and waiting jobs; "unhandled" creates jobs
    /// for handlers that never got the event
    #[arg(long, value_parser = ["failed", "unfinished", "unhandled", "all"], conflicts_with = "id")]
    only: Option<String>,
    /// How many deliveries to replay per second [default: 50]
    #[arg(long, value_name = "N", conflicts_with = "id")]
    rate: Option<u32>,
    /// The reason, shown with the replay
    #[arg(long, value_name = "TEXT", conflicts_with = "id")]
    reason: Option<String>,
    /// Only count what would be done
    #[arg(long, conflicts_with = "id")]
    plan: bool,
    /// The number of deliveries that you expect; required with --force, or if more than 1,000 match
    #[arg(long, value_name = "N", conflicts_with_all = ["id", "plan"])]
    count: Option<u64>,
}

/// The options that select deliveries. Without an id, at least one of them is required.
pub(crate) const FILTERS: [&str; 7] = ["source", "event", "state", "since", "after", "before", "key"];

impl Many {
    fn request(&self, handlers: &[String], force: bool, now: DateTime<Utc>) -> Value {
        json!({
            "filter": {
                "source": self.source, "event": self.event, "state": self.state, "ordering_key": self.key,
                "after": self.since.and_then(|ago| whole_minute(now, ago)).or_else(|| self.after.clone()),
                "before": self.before,
            },
            "only": self.only.as_deref().unwrap_or("all"),
            "handlers": (!handlers.is_empty()).then_some(handlers),
            "force": force, "rate": self.rate, "reason": self.reason, "plan": self.plan, "count": self.count,
        })
    }
}

/// Returns `now` minus `ago`, rounded down to the minute. Because of the rounding, a command that is run twice in the
/// same minute sends two identical requests. The gateway then starts no second replay while the first is unfinished.
fn whole_minute(now: DateTime<Utc>, ago: Duration) -> Option<String> {
    let moment = now.checked_sub_signed(TimeDelta::from_std(ago).ok()?)?.duration_trunc(TimeDelta::minutes(1)).ok()?;
    Some(moment.to_rfc3339_opts(SecondsFormat::Secs, true))
}

pub(crate) async fn run(
    invocation: &Invocation,
    client: &Client,
    many: &Many,
    handlers: &[String],
    force: bool,
) -> Result<Exit, Failure> {
    let answer = client.post_json("replays", &many.request(handlers, force, Utc::now())).await?;
    if many.plan {
        invocation.screen.table(&table(&answer));
        invocation.screen.line(summary(&answer, force));
        invocation.screen.value(&answer);
        return Ok(Exit::Done);
    }
    let replay = watch(invocation, client, answer).await?;
    invocation.screen.value(&replay);
    Ok(if replay["state"] == "done" { Exit::Done } else { Exit::No })
}

/// Shows the progress until the replay ends or is paused. The replay runs in the gateway, and continues if this command
/// exits.
async fn watch(invocation: &Invocation, client: &Client, mut replay: Value) -> Result<Value, Failure> {
    let path = format!("replays/{}", replay["id"]);
    invocation.screen.line(format!("Replay {} continues in the gateway if this command exits.", replay["id"]));
    let draws = !invocation.screen.json && io::stderr().is_terminal();
    while replay["state"] == "running" {
        if draws {
            let _ = write!(io::stderr(), "\r{}", bar(&replay));
        }
        tokio::time::sleep(TICK).await;
        replay = client.get_json(&path, &[]).await?;
    }
    if draws {
        let _ = writeln!(io::stderr(), "\r{}", bar(&replay));
    }
    let count = |key: &str| replay[key].as_i64().unwrap_or_default();
    invocation.screen.line(format!(
        "Replay {} is {}: {}; {} new, {} dead, {} waiting.",
        replay["id"],
        replay["state"].as_str().unwrap_or_default(),
        counted(count("replayed"), "delivery", "deliveries"),
        counted(count("queued"), "job is", "jobs are"),
        counted(count("redriven"), "was", "were"),
        counted(count("hastened"), "was", "were")
    ));
    Ok(replay)
}

fn bar(replay: &Value) -> String {
    let count = |key: &str| replay[key].as_u64().unwrap_or_default();
    let (replayed, expected) = (count("replayed"), count("expected").max(count("replayed")));
    let filled = (replayed * BAR as u64).checked_div(expected).map_or(BAR, |filled| filled as usize);
    format!("[{}{}] {replayed} of {expected}", "#".repeat(filled), " ".repeat(BAR - filled))
}

fn table(plan: &Value) -> Table {
    let mut table = Table::new(["HANDLER", "STATE", "DELIVERIES", "WHAT"]);
    for part in plan["handlers"].as_array().into_iter().flatten() {
        let text = |key: &str| part[key].as_str().unwrap_or_default().to_owned();
        let what = if part["replayed"] == true { "replayed" } else { "left alone" };
        table.row([text("handler"), text("state"), part["deliveries"].to_string(), what.to_owned()]);
    }
    table
}

fn summary(plan: &Value, force: bool) -> String {
    if plan["deliveries"] == 0 {
        return "There is nothing to replay.".to_owned();
    }
    let text = |key: &str| plan[key].as_str().unwrap_or_default();
    let deliveries = plan["deliveries"].as_i64().unwrap_or_default();
    let confirmed = if force || deliveries > 1_000 { format!("--count {deliveries}") } else { String::new() };
    let instead =
        if confirmed.is_empty() { "without --plan".to_owned() } else { format!("with {confirmed} instead of --plan") };
    format!(
        "\n{} from {} to {}, in about {} s. Run it {instead}.",
        counted(deliveries, "delivery", "deliveries"),
        text("oldest"),
        text("newest"),
        plan["seconds"]
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_command_within_a_minute_asks_for_the_same() {
        let many = Many { since: Some(Duration::from_secs(3600)), ..Many::default() };
        let request = |now: &str| many.request(&[], false, now.parse().expect("a time"));
        assert_eq!(request("2026-11-30T12:00:01Z"), request("2026-11-30T12:00:59Z"));
        assert_eq!(request("2026-11-30T12:00:01Z")["filter"]["after"], "2026-11-30T11:00:00Z");
    }

    #[test]
    fn a_bar_is_full_when_all_is_replayed() {
        assert_eq!(bar(&json!({"replayed": 3, "expected": 3})), format!("[{}] 3 of 3", "#".repeat(BAR)));
        assert!(bar(&json!({"replayed": 0, "expected": 3})).starts_with("[ "));
        assert!(bar(&json!({"replayed": 0, "expected": 0})).ends_with("0 of 0"));
    }
}
