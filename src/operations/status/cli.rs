//! `status`: summarizes whether webhooks are being processed, and suggests commands that show details.

use std::time::Duration;

use serde_json::json;

use super::api::Attention;
use crate::config::show_duration;
use crate::operations::breakers::api::{Breaker, BreakerState};
use crate::operations::traffic::api::Backlog;
use crate::terminal::client::{Api, ApiResponse, Client};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::format::text;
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
            tokio::try_join!(attention(&client), client.all::<Backlog>("backlog"), client.all::<Breaker>("breakers"))?;
        let findings = &attention.findings;
        let screen = invocation.screen;
        if backlog.is_empty() {
            screen.line("No job waits, and none is dead.");
        } else {
            screen.table(&table(&backlog));
        }
        screen.line("");
        for finding in findings {
            let note = if finding.needs_attention() { "" } else { "Note: " };
            screen.line(format!("{note}{}. {}", text(&finding.summary), text(&finding.advice)));
        }
        if attention.ok {
            screen.line("Nothing needs attention.");
        }
        let of = |kind: &'static str| findings.iter().filter(move |finding| finding.kind == kind);
        let count = |kind| of(kind).map(|finding| finding.count).sum::<i64>();
        let dead: i64 = backlog.iter().map(|handler| handler.dead).sum();
        let open: Vec<_> = breakers.iter().filter(|breaker| breaker.state != BreakerState::Closed).collect();
        let pauses: Vec<_> = of("pause.active").map(|finding| &finding.detail).collect();
        screen.value(&json!({
            "ok": attention.ok, "findings": findings, "handlers": backlog, "retrying": count("job.retrying"), "dead": dead,
            "held": count("job.held"), "refused": count("request.refused") + count("refusals.burst"),
            "halted_lanes": count("lane.halted"), "paused_lanes": count("lane.paused"),
            "open_breakers": open, "pauses": pauses,
        }));
        Ok(if attention.ok { Exit::Done } else { Exit::No })
    }
}

async fn attention(client: &Client) -> Result<ApiResponse<Attention>, Failure> {
    client.get("attention", &[]).await.map_err(|failure| match failure.exit {
        Exit::NotFound => {
            failure.advise("check --api; if that gateway is older than this command, use its own program")
        }
        _ => failure,
    })
}

fn table(backlog: &[ApiResponse<Backlog>]) -> Table {
    let mut table = Table::new(["HANDLER", "READY", "RUNNING", "WAITING", "DEAD", "LATE BY"]);
    for handler in backlog {
        let jobs = |state: &str| handler.jobs.get(state).unwrap_or(&0).to_string();
        let late = handler.overdue_seconds.filter(|late| *late >= 1.0);
        table.row([
            text(&handler.handler),
            jobs("ready"),
            jobs("running"),
            jobs("waiting"),
            text(&handler.dead),
            late.map(|late| show_duration(Duration::from_secs(late as u64))).unwrap_or_default(),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::terminal::samples::{answer, cells};

    #[test]
    fn each_handler_with_work_is_a_row() {
        let backlog = json!({"handler": "mail", "jobs": {"ready": 3, "running": 1}, "failing": 0, "dead": 2, "cancelled": 0, "overdue_seconds": 90.5});
        assert_eq!(cells(&table(&[answer(backlog, json!({}))]))[1], "mail|3|1|0|2|90s");
    }
}
