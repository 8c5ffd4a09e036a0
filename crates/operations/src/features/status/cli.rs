//! `status`: summarizes whether webhooks are being processed, and suggests commands that show details.

use std::time::Duration;

use chrono::Utc;
use hookgate_config::show_duration;
use hookgate_receive::intake::Report;
use serde_json::json;

use super::api::Attention;
use crate::attention::{Finding, Problem};
use crate::features::breakers::api::{Breaker, BreakerState};
use crate::features::traffic::api::Backlog;
use crate::features::{intake, repair};
use crate::terminal::format::text;
use crate::terminal::{ApiResponse, Client, Columns, Context, Exit, Failure, Run, Table};

/// How long to wait for a gateway that has already failed to answer.
const LAST_QUESTION: Duration = Duration::from_secs(5);

/// See whether webhooks flow, and which problems need attention
#[derive(Debug, clap::Parser)]
#[command(name = "status", after_help = "Exits with 0 if nothing needs attention, and with 1 if something does.")]
pub(crate) struct Args;

impl Run for Args {
    async fn run(self, Context { screen, client, .. }: Context<'_>) -> Result<Exit, Failure> {
        let (attention, backlog, breakers, repaired) = tokio::join!(
            attention(client),
            client.all::<Backlog>("backlog"),
            client.all::<Breaker>("breakers"),
            repair::first_sources(client)
        );
        // The intake log is known without the database.
        if attention.as_ref().is_err_and(|failure| failure.exit == Exit::Unreachable)
            && let Ok(Ok(log)) = tokio::time::timeout(LAST_QUESTION, client.get::<Report>("intake", &[])).await
        {
            screen.lines(&intake::summary(&log));
        }
        let attention = attention?;
        let findings = &attention.findings;
        let show_findings = || screen.lines(&lines(findings, &attention.problems));
        // A finding may say why the rest can't be read.
        let (backlog, breakers, (repaired, has_more)) =
            backlog.and_then(|backlog| Ok((backlog, breakers?, repaired?))).inspect_err(|_| show_findings())?;
        screen.table_or(&table(&backlog), "No job waits, and none is dead.");
        screen.line("");
        for state in &repaired {
            screen.line(format!("{}: {}", text(&state.source), repair::words::summary(state, Utc::now())));
        }
        if !repaired.is_empty() {
            screen.line(if has_more { "`hookgate repair` shows the other sources.\n" } else { "" });
        }
        show_findings();
        if attention.ok {
            screen.line("Nothing needs attention.");
        }
        let of = |kind: &'static str| findings.iter().filter(move |finding| finding.kind == kind);
        let count = |kind| of(kind).map(|finding| finding.count).sum::<i64>();
        let dead: i64 = backlog.iter().map(|handler| handler.dead).sum();
        let open: Vec<_> = breakers.iter().filter(|breaker| breaker.state != BreakerState::Closed).collect();
        let more = of("pause.more").filter_map(|finding| finding.detail["pauses"].as_array()).flatten();
        let pauses: Vec<_> = of("pause.active").map(|finding| &finding.detail).chain(more).collect();
        screen.value(&json!({
            "ok": attention.ok, "findings": findings, "handlers": backlog, "retrying": count("job.retrying"), "dead": dead,
            "held": count("job.held"), "refused": count("request.refused") + count("refusals.burst"),
            "halted_lanes": count("lane.halted"), "paused_lanes": count("lane.paused"),
            "open_breakers": open, "pauses": pauses, "repair": repaired, "problems": attention.problems,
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

/// A line for each finding. A problem's other findings are indented below its cause.
fn lines(findings: &[Finding], problems: &[Problem]) -> Vec<String> {
    let line = |is_cause: bool, finding: &Finding| {
        let indent = if is_cause { "" } else { "  " };
        let note = if finding.needs_attention() { "" } else { "Note: " };
        format!("{indent}{note}{}. {}", text(&finding.summary), text(&finding.advice))
    };
    // An older gateway does not group its findings.
    if problems.is_empty() {
        return findings.iter().map(|finding| line(true, finding)).collect();
    }
    let members = problems.iter().flat_map(|problem| problem.findings.iter().enumerate());
    members.filter_map(|(rank, position)| Some(line(rank == 0, findings.get(*position)?))).collect()
}

fn table(backlog: &[ApiResponse<Backlog>]) -> Table {
    let jobs = |handler: &Backlog, state: &str| handler.jobs.get(state).unwrap_or(&0).to_string();
    let late = |seconds: f64| (seconds >= 1.0).then(|| show_duration(Duration::from_secs(seconds as u64)));
    Columns::of(backlog)
        .column("HANDLER", |handler| text(&handler.handler))
        .column("READY", |handler| jobs(handler, "ready"))
        .column("RUNNING", |handler| jobs(handler, "running"))
        .column("WAITING", |handler| jobs(handler, "waiting"))
        .column("DEAD", |handler| text(&handler.dead))
        .column("LATE BY", |handler| handler.overdue_seconds.and_then(late).unwrap_or_default())
        .table()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::terminal::samples::{answer, cells};

    #[test]
    fn a_problems_findings_stand_below_its_cause() {
        let findings = [
            Finding::new("job.dead", "mail", "Dead", "Replay"),
            Finding::new("job.held", "pay", "Held", "Decide"),
            Finding::new("destination.open", "https://app.example#mail", "Open", "Wait"),
        ];
        let problems = crate::attention::problems(&findings);
        assert_eq!(lines(&findings, &problems), ["Open. Wait", "  Dead. Replay", "Held. Decide"]);
        assert_eq!(lines(&findings, &[]), ["Dead. Replay", "Held. Decide", "Open. Wait"]);
    }

    #[test]
    fn each_handler_with_work_is_a_row() {
        let backlog = json!({"handler": "mail", "jobs": {"ready": 3, "running": 1}, "failing": 0, "dead": 2, "cancelled": 0, "overdue_seconds": 90.5});
        assert_eq!(cells(&table(&[answer(backlog, json!({}))]))[1], "mail|3|1|0|2|90s");
    }
}
