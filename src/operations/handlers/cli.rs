//! `handlers`: lists the handlers, retires one, or hands its jobs over to another.

use serde_json::{Value, json};

use crate::config::Name;
use crate::plural::counted;
use crate::terminal::client::{Api, Client};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::format::text_of;
use crate::terminal::job_count::JobCount;
use crate::terminal::table::Table;
use crate::terminal::{Invocation, Run};

/// See the handlers, retire one, or hand its jobs over to another
#[derive(Debug, clap::Parser)]
#[command(name = "handlers")]
pub(crate) enum Command {
    /// List the handlers with their sources, pauses and workers
    List {
        #[command(flatten)]
        api: Api,
    },
    /// Retire a handler: it gets no more events, and its queued jobs are cancelled
    #[command(
        after_help = "Remove the handler from the program and its configuration first. If a gateway with the same or \
                      a higher `registry.release` declares the handler again, it becomes active again."
    )]
    Retire {
        /// The handler's name
        name: Name,
        /// Retire the handler even if a worker still runs it, or if it may be needed to undo durable steps
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        count: JobCount,
        #[command(flatten)]
        api: Api,
    },
    /// Move a handler's queued and dead jobs to another handler, for example after a rename
    Redrive {
        /// The handler that has the jobs
        old: Name,
        /// The handler that takes the jobs over
        #[arg(long, value_name = "NEW")]
        to: Name,
        /// Only show how many jobs would move
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        count: JobCount,
        #[command(flatten)]
        api: Api,
    },
}

impl Run for Command {
    async fn run(&self, invocation: &Invocation) -> Result<Exit, Failure> {
        let screen = invocation.screen;
        match self {
            Command::List { api } => {
                let page = Client::connect(invocation, api)?.get_json("handlers", &[]).await?;
                let items = page["items"].as_array().cloned().unwrap_or_default();
                screen.table(&table(&items));
                screen.value(&json!({ "items": items }));
            }
            Command::Retire { name, yes, count, api } => {
                let client = Client::connect(invocation, api)?;
                if !yes && is_served(&client, name).await? {
                    let text = format!("{} is served by a worker, and would get no more events", name.as_str());
                    return Err(Failure::usage(text).advise("remove it from the program first, or add --yes"));
                }
                let path = format!("handlers/{}/retire", name.as_str());
                let done = until_done(&client, &path, &json!({ "force": yes }), count, &["cancelled"]).await?;
                screen.line(format!("{} is retired: {} of its jobs are cancelled.", name.as_str(), done["cancelled"]));
                screen.value(&done);
            }
            Command::Redrive { old, to, dry_run, count, api } => {
                let client = Client::connect(invocation, api)?;
                let asked = json!({ "to": to.as_str(), "dry_run": dry_run });
                let path = format!("handlers/{}/redrive", old.as_str());
                // Moving all jobs may take several requests. Add up `moved` and `made` from their responses. Don't add up
                // `left`, the number of jobs that can't be moved: every later response counts those jobs again.
                let done = until_done(&client, &path, &asked, count, &["moved", "made"]).await?;
                screen.line(moved(&done));
                screen.value(&done);
            }
        }
        Ok(Exit::Done)
    }
}

async fn is_served(client: &Client, name: &Name) -> Result<bool, Failure> {
    let page = client.get_json("handlers", &[]).await?;
    let mut handlers = page["items"].as_array().into_iter().flatten();
    Ok(handlers.any(|handler| handler["name"] == name.as_str() && handler["live_workers"].as_i64() > Some(0)))
}

/// Repeats the request until the response's `more` is false. Returns the last response, with each field named in
/// `counts` summed over all responses.
async fn until_done(
    client: &Client,
    path: &str,
    asked: &Value,
    expected: &JobCount,
    counts: &[&str],
) -> Result<Value, Failure> {
    let mut done = client.post_json(path, &expected.added_to(asked)).await?;
    while done["more"] == true {
        let next = client.post_json(path, asked).await?;
        let sums: Vec<i64> =
            counts.iter().map(|key| done[key].as_i64().unwrap_or(0) + next[key].as_i64().unwrap_or(0)).collect();
        let changed = done["changed"].take();
        done = next;
        for (key, sum) in counts.iter().zip(sums) {
            done[key] = json!(sum);
        }
        if !changed.is_null() {
            done["changed"] = changed;
        }
    }
    Ok(done)
}

fn moved(done: &Value) -> String {
    let (from, to) = (text_of(done, "from"), text_of(done, "to"));
    let jobs = counted(&done["moved"], "job", "jobs");
    if done["dry_run"] == true {
        return format!("{jobs} of {from} would be examined and handed over to {to}.");
    }
    let were = if done["made"] == 1 { "was" } else { "were" };
    let mut line = format!("{jobs} of {from} ended, and {} of {to} {were} made.", done["made"]);
    if done["left"].as_i64().is_some_and(|left| left > 0) {
        line += &format!(
            " {} stay: {to} does not take their event type, their payload is gone, nobody approved them, or they may have had an \
             effect that {to} would repeat.",
            done["left"]
        );
    }
    if done["running"].as_i64().is_some_and(|running| running > 0) {
        line += &format!(" {} are running and were not moved.", done["running"]);
    }
    line
}

fn table(items: &[Value]) -> Table {
    let mut table = Table::new(["HANDLER", "KIND", "ORDER", "WORKERS", "STATE", "SOURCES"]);
    for handler in items {
        table.row([
            text_of(handler, "name"),
            text_of(handler, "kind"),
            text_of(handler, "order"),
            handler["live_workers"].to_string(),
            state(handler),
            list(&handler["sources"]).join(" "),
        ]);
    }
    table
}

/// The handler's state. If several states apply, returns the most severe.
fn state(handler: &Value) -> String {
    let (sources, paused) = (list(&handler["sources"]), list(&handler["paused"]));
    let unserved = &handler["handler_unserved"];
    if let Some(at) = handler["retired_at"].as_str() {
        format!("retired {at}")
    } else if !unserved.is_null() {
        format!(
            "unserved since {}: {}",
            text_of(unserved, "since"),
            counted(&unserved["jobs"], "job waits", "jobs wait")
        )
    } else if paused.is_empty() {
        "live".to_owned()
    } else if paused.len() == sources.len() {
        "paused".to_owned()
    } else {
        format!("paused on {}", paused.join(" "))
    }
}

fn list(value: &Value) -> Vec<&str> {
    value.as_array().into_iter().flatten().filter_map(Value::as_str).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gravest_that_is_known_of_a_handler_is_its_state() {
        let of = |change: Value| {
            let mut handler =
                json!({"sources": ["a", "b"], "paused": [], "handler_unserved": null, "retired_at": null});
            for (key, value) in change.as_object().expect("an object") {
                handler[key] = value.clone();
            }
            state(&handler)
        };
        assert_eq!(of(json!({})), "live");
        assert_eq!(of(json!({"paused": ["a"]})), "paused on a");
        assert_eq!(of(json!({"paused": ["a", "b"]})), "paused");
        let unserved = json!({"since": "T", "jobs": 3});
        assert_eq!(of(json!({"paused": ["a"], "handler_unserved": unserved})), "unserved since T: 3 jobs wait");
        assert_eq!(of(json!({"retired_at": "T"})), "retired T");
    }
}
