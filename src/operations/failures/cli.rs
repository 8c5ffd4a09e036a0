//! `failures`: lists the events whose handlers fail, with the causes.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::stream::{self, StreamExt, TryStreamExt};
use serde_json::{Value, json};

use crate::config::parse_duration;
use crate::operations::lanes;
use crate::terminal::client::{Api, Client, refuse_unknown_source};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::format::{ago, text_of, time_of};
use crate::terminal::table::Table;
use crate::terminal::{Invocation, Run};

/// How many deliveries are fetched concurrently.
const TOGETHER: usize = 8;

/// See the events whose handlers fail, with the causes
#[derive(Debug, clap::Parser)]
#[command(
    name = "failures",
    after_help = "An event is listed while a handler retries it or its lane is halted, and after the handler has given up."
)]
pub(crate) struct Args {
    /// Only events of this source
    #[arg(long)]
    source: Option<String>,
    /// Only event types that match this pattern, such as "invoice.*"
    #[arg(long)]
    event: Option<String>,
    /// Only events received within this period before now, such as 30m, 1h or 2d
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    since: Option<Duration>,
    /// How many deliveries to show, newest first
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    #[command(flatten)]
    api: Api,
}

impl Run for Args {
    async fn run(&self, invocation: &Invocation) -> Result<Exit, Failure> {
        let client = Client::connect(invocation, &self.api)?;
        let (mut found, mut more) = (Vec::new(), false);
        for (key, value) in [("retrying", "true"), ("state", "dead")] {
            let filters =
                [("source", self.source.clone()), ("event", self.event.clone()), ("after", self.since.and_then(ago))];
            let mut query: Vec<_> = filters.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
            query.push((key, value.to_owned()));
            let (items, next) = client.list_json("deliveries", &query, self.limit as usize).await?;
            found.extend(items);
            more |= next.is_some();
        }
        if found.is_empty() {
            refuse_unknown_source(&client, self.source.as_deref()).await?;
        }
        // Ids begin with the arrival time, so a descending sort puts the newest first. A delivery with one retrying job and
        // one dead job can be in `found` twice, so remove duplicates.
        let mut ids: Vec<String> = found.iter().map(|delivery| text_of(delivery, "id")).collect();
        ids.sort_unstable_by(|one, other| other.cmp(one));
        ids.dedup();
        more |= ids.len() > self.limit as usize;
        ids.truncate(self.limit as usize);
        let read = |id: String| {
            let client = &client;
            async move { client.get_json(&format!("deliveries/{id}"), &[]).await }
        };
        let found: Vec<Value> = stream::iter(ids).map(read).buffered(TOGETHER).try_collect().await?;
        let items: Vec<Value> = found.iter().flat_map(failures).collect();
        let screen = invocation.screen;
        if items.is_empty() {
            screen.line("No matching failures.");
        } else {
            screen.table(&table(&items));
            screen.line("\n`hookgate deliveries show ID` shows all attempts.");
            if items.iter().any(|item| item["stopped"].is_null()) {
                screen.line("After you fix the cause, `hookgate replay ID` runs a dead or retrying event now.");
            }
            for advice in items.iter().filter_map(lanes::cli::advice).collect::<BTreeSet<_>>() {
                screen.line(advice);
            }
        }
        if more {
            screen.line("There are more: --limit N shows them.");
        }
        screen.value(&json!({"items": items, "more": more}));
        Ok(Exit::Done)
    }
}

/// Returns the delivery's jobs that are dead, or that have failed and not succeeded since.
fn failures(delivery: &Value) -> Vec<Value> {
    let jobs = delivery["jobs"].as_array().into_iter().flatten();
    let failing = jobs.filter(|job| job["state"] == "dead" || job["state"] != "done" && job["failures"] != 0);
    let shown = |job: &Value| {
        json!({
            "delivery": delivery["id"], "source": delivery["source"], "event_type": delivery["event_type"],
            "handler": job["handler"], "event": job["event"], "run": job["run"],
            "state": if job["state"] == "dead" { "dead" } else { job["stopped"].as_str().unwrap_or("retrying") },
            "attempts": job["attempt"], "next_try": job["stopped"].is_null().then_some(&job["due"]),
            "error": job["error"], "lane": job["lane"], "lane_id": job["lane_id"], "stopped": job["stopped"],
        })
    };
    failing.map(shown).collect()
}

fn table(items: &[Value]) -> Table {
    let mut table = Table::new(["DELIVERY", "SOURCE", "EVENT", "HANDLER", "STATE", "ATTEMPTS", "NEXT TRY", "ERROR"]);
    for item in items {
        table.row([
            text_of(item, "delivery"),
            text_of(item, "source"),
            text_of(item, "event_type"),
            text_of(item, "handler"),
            text_of(item, "state"),
            text_of(item, "attempts"),
            time_of(item, "next_try"),
            text_of(item, "error"),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_that_failed_and_are_not_done_are_listed_with_their_error() {
        let job = |handler: &str, state: &str, failures: i64| {
            json!({"handler": handler, "event": 0, "run": 0, "state": state, "failures": failures, "attempt": 3, "due": null,
                   "error": (failures > 0).then_some("422")})
        };
        let jobs = [job("a", "waiting", 2), job("b", "done", 1), job("c", "ready", 0), job("d", "dead", 9)];
        let found = failures(&json!({"id": "i", "source": "s", "event_type": "e", "jobs": jobs}));
        let found: Vec<_> = found.iter().map(|item| (text_of(item, "handler"), text_of(item, "state"))).collect();
        assert_eq!(found, [("a".to_owned(), "retrying".to_owned()), ("d".to_owned(), "dead".to_owned())]);
    }
}
