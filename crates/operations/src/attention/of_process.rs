//! Findings about the gateways themselves, and their configuration.

use std::time::Duration;

use hookgate_base::counted;
use hookgate_deliver::stall;
use hookgate_store::sql::{gaps, processes, workers};
use serde_json::json;
use sqlx::PgConnection;

use super::{Finding, sql as facts};
use crate::in_force::report::{self, About, Notice};
use crate::sql::missed::{self, Missed};

/// Finds that no worker has sent a heartbeat within `lease`. This also happens during a deploy, so it causes no alert:
/// `handler.unserved` does that after a minute.
pub(crate) async fn no_worker(conn: &mut PgConnection, lease: Duration) -> sqlx::Result<Option<Finding>> {
    let is_missing = workers::alive(conn, lease).await? == 0 && facts::has_subscriptions(conn).await?;
    let (summary, advice) = ("No worker is alive, so no job runs", "Start a process with the role `worker`");
    Ok(is_missing.then(|| Finding::new("workers.none", "workers", summary, advice).notice()))
}

/// Finds that no process receives webhooks. This also happens during a deploy, so it causes no alert.
pub(super) async fn no_ingest(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    if !processes::none_receives(conn).await? {
        return Ok(Vec::new());
    }
    let (summary, advice) = ("No process receives webhooks", "Start a process with the role `ingest`");
    Ok(vec![Finding::new("ingest.none", "ingest", summary, advice).notice()])
}

pub(super) fn stall() -> Option<Finding> {
    let waits = stall::why()?;
    let summary = format!("Jobs are due, but none is finishing: {waits}");
    Some(
        Finding::new("engine.standing", "workers", summary, "See the log for details")
            .detail(json!({ "waits": waits })),
    )
}

pub(super) async fn configuration(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let mut files = 0;
    let finding = |Notice { about, sentence, step }| {
        let mut letters = sentence.chars();
        let summary: String = letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect();
        match about {
            // Files differ during every rolling deploy, so this causes no alert. The number keeps processes apart
            // without making a new time series for each process id.
            About::File => {
                files += 1;
                Finding::new("config.not_in_force", &format!("file {files}"), summary, step).notice()
            }
            About::Retention => Finding::new("retention.shortened", "retention", summary, step),
            About::Holds => Finding::new("legal_hold.left_behind", "legal holds", summary, step),
            About::Senders => Finding::new("source.missing", "sources", summary, step),
        }
    };
    Ok(report::notices(conn).await?.into_iter().map(finding).collect())
}

/// How to run the events that another file has dropped, and what a person must know first. No rule can tell which of
/// them are still wanted.
pub(crate) fn replaying_dropped(handler: &str) -> String {
    format!(
        "`hookgate replay ID --handler {handler}` runs what a script has skipped; for many, try `--since` with `--plan`. \
         What `order = \"latest\"` has ended needs `--force`, which overrides any newer state and repeats the rest of a \
         batch. The caller of a dropped command was told that it failed, and may have sent it again"
    )
}

/// Finds the events that missed a handler while another file was in force.
pub(super) async fn missed_events(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let finding = |Missed { handler, events, doubtful, dropped, oldest, newest }| {
        let [from, to] = [oldest, newest].map(|at| at.0.format("%Y-%m-%d %H:%M:%S"));
        let mut summary = format!(
            "{} handler {handler} while another file was in force (received from {from} to {to} UTC)",
            counted(events, "event missed", "events missed")
        );
        let command = format!("hookgate handlers catch-up {handler}");
        let mut run = format!("Run them with `{command}`");
        if doubtful > 0 {
            summary += &format!(
                "; {doubtful} may repeat an effect, as a command, a conflict, or an event that went to a handler which was \
                 added or changed meanwhile"
            );
            run = format!("Check them with `{command} --plan`, then run them with `{command} --yes`");
        }
        if dropped == events {
            run = format!("List them with `{command} --plan` and replay them");
        }
        let mut advice = format!("{run}, or dismiss them with `{command} --dismiss`");
        if dropped > 0 {
            summary += &format!("; that file's order or script has dropped {dropped}");
            advice += &format!(". {}", replaying_dropped(&handler));
        }
        let detail =
            json!({ "events": events, "doubtful": doubtful, "dropped": dropped, "oldest": oldest, "newest": newest });
        Finding::new("handler.missed", &handler, summary, advice).count(events).detail(detail)
    };
    let mut found: Vec<Finding> = missed::by_handler(conn).await?.into_iter().map(finding).collect();
    for handler in gaps::unsearched(conn).await? {
        let summary = format!("Events may have missed handler {handler}, and the search for them has not ended");
        found.push(Finding::new("handler.unsearched", &handler, summary, "If this lasts, see the log").notice());
    }
    Ok(found)
}
