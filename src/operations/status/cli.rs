//! `status`: summarizes whether webhooks are being processed, and suggests commands that show details.

use std::time::Duration;

use serde_json::{Value, json};

use crate::config::show_duration;
use crate::terminal::client::{Api, Client};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::format::text_of;
use crate::terminal::table::Table;
use crate::terminal::{Invocation, Run};

/// See whether webhooks flow, and which problems need attention
#[derive(Debug, clap::Parser)]
#[command(name = "status", after_help = "Exits with 0 if nothing needs attention, and with 1 if something does.")]
pub(crate) struct Args {
    #[command(flatten)]
    api: Api,
}

impl Run for Args {
    async fn run(&self, invocation: &Invocation) -> Result<Exit, Failure> {
        let client = Client::connect(invocation, &self.api)?;
        let (attention, backlog, breakers) =
            tokio::try_join!(attention(&client), client.get_json("backlog", &[]), client.get_json("breakers", &[]))?;
        let (findings, backlog) = (list(&attention["findings"]), list(&backlog["items"]));
        let (screen, is_ok) = (invocation.screen, attention["ok"] == true);
        if backlog.is_empty() {
            screen.line("No job waits, and none is dead.");
        } else {
            screen.table(&table(backlog));
        }
        screen.line("");
        for finding in findings {
            let note = if finding["severity"] == "info" { "Note: " } else { "" };
            screen.line(format!("{note}{}. {}", text_of(finding, "summary"), text_of(finding, "advice")));
        }
        if is_ok {
            screen.line("Nothing needs attention.");
        }
        let of = |kind: &'static str| findings.iter().filter(move |finding| finding["kind"] == kind);
        let count = |kind| of(kind).filter_map(|finding| finding["count"].as_i64()).sum::<i64>();
        let dead: i64 = backlog.iter().filter_map(|handler| handler["dead"].as_i64()).sum();
        let open: Vec<&Value> =
            list(&breakers["items"]).iter().filter(|breaker| breaker["state"] != "closed").collect();
        let pauses: Vec<&Value> = of("pause.active").map(|finding| &finding["detail"]).collect();
        screen.value(&json!({
            "ok": is_ok, "findings": findings, "handlers": backlog, "retrying": count("job.retrying"), "dead": dead,
            "held": count("job.held"), "refused": count("request.refused") + count("refusals.burst"),
            "halted_lanes": count("lane.halted"), "paused_lanes": count("lane.paused"),
            "open_breakers": open, "pauses": pauses,
        }));
        Ok(if is_ok { Exit::Done } else { Exit::No })
    }
}

async fn attention(client: &Client) -> Result<Value, Failure> {
    client.get_json("attention", &[]).await.map_err(|failure| match failure.exit {
        Exit::NotFound => {
            failure.advise("check --api; if that gateway is older than this command, use its own program")
        }
        _ => failure,
    })
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

fn table(backlog: &[Value]) -> Table {
    let mut table = Table::new(["HANDLER", "READY", "RUNNING", "WAITING", "DEAD", "LATE BY"]);
    for handler in backlog {
        let jobs = |state: &str| handler["jobs"][state].as_i64().unwrap_or(0).to_string();
        let late = handler["overdue_seconds"].as_f64().filter(|late| *late >= 1.0);
        table.row([
            text_of(handler, "handler"),
            jobs("ready"),
            jobs("running"),
            jobs("waiting"),
            text_of(handler, "dead"),
            late.map(|late| show_duration(Duration::from_secs(late as u64))).unwrap_or_default(),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_handler_with_work_is_a_row() {
        let backlog =
            [json!({"handler": "mail", "jobs": {"ready": 3, "running": 1}, "dead": 2, "overdue_seconds": 90.5})];
        assert_eq!(
            table(&backlog).lines(None)[1].split_whitespace().collect::<Vec<_>>(),
            ["mail", "3", "1", "0", "2", "90s"]
        );
    }
}
