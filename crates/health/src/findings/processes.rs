//! Findings about the gateways themselves, and their configuration.

use std::time::Duration;

use hookgate_base::counted;
use hookgate_config::findings::kinds;
use hookgate_deliver::recovery::stall;
use hookgate_receive::rejected::release::Receiving;
use hookgate_store::sql::config::history::gaps;
use hookgate_store::sql::config::processes;
use hookgate_store::sql::queue::workers;
use serde_json::json;
use sqlx::PgConnection;

use super::{Finding, sql as facts};
use hookgate_base::late_work::Reason;
use hookgate_config_history::missed::{self, Missed};
use hookgate_config_history::report::{self, About, Notice};

/// Finds that no worker has sent a heartbeat within `lease`.
pub async fn no_worker(conn: &mut PgConnection, lease: Duration) -> sqlx::Result<Option<Finding>> {
    let is_missing =
        workers::alive(conn, lease).await? == 0 && facts::has_subscriptions(conn).await?;
    Ok(is_missing.then(|| {
        Finding::new(
            &kinds::WORKERS_NONE,
            "workers",
            "No worker is running, so jobs are not processed",
        )
    }))
}

/// Finds that no process receives webhooks.
pub(super) async fn no_ingest(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    if !processes::none_receives(conn).await? {
        return Ok(Vec::new());
    }
    Ok(vec![Finding::new(
        &kinds::INGEST_NONE,
        "ingest",
        "No process receives webhooks",
    )])
}

/// Finds that this process was started without its configuration. Handlers in a program may need only the outbox.
pub(super) async fn no_source(
    conn: &mut PgConnection,
    receiving: &Receiving,
) -> sqlx::Result<Vec<Finding>> {
    if !receiving.is_unconfigured() || facts::has_subscriptions(conn).await? {
        return Ok(Vec::new());
    }
    Ok(vec![Finding::new(
        &kinds::SOURCE_NONE,
        "sources",
        "The gateway has no configuration file and no source, so every webhook gets 404",
    )])
}

pub(super) fn stall() -> Option<Finding> {
    let waits = stall::why()?;
    let summary = format!("Jobs are due, but none is finishing: {waits}");
    Some(
        Finding::new(&kinds::ENGINE_STANDING, "workers", summary).detail(json!({ "waits": waits })),
    )
}

pub(super) async fn configuration(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let mut files = 0;
    let finding = |Notice {
                       about,
                       sentence,
                       step,
                   }| {
        let mut letters = sentence.chars();
        let summary: String = letters
            .next()
            .into_iter()
            .flat_map(char::to_uppercase)
            .chain(letters)
            .collect();
        let finding = match about {
            // Files differ during every rolling deploy, so this causes no alert. The number keeps processes apart
            // without making a new time series for each process id.
            About::File => {
                files += 1;
                Finding::new(
                    &kinds::CONFIG_NOT_IN_FORCE,
                    &format!("file {files}"),
                    summary,
                )
            }
            About::Retention => Finding::new(&kinds::RETENTION_SHORTENED, "retention", summary),
            About::Holds => Finding::new(&kinds::LEGAL_HOLD_LEFT_BEHIND, "legal holds", summary),
            About::Senders => Finding::new(&kinds::SOURCE_MISSING, "sources", summary),
        };
        finding.advice(step)
    };
    Ok(report::notices(conn)
        .await?
        .into_iter()
        .map(finding)
        .collect())
}

/// How to run the events that another file has dropped, and what a person must know first. No rule can tell which of
/// them are still wanted.
pub fn advice_for_dropped_events(handler: &str) -> String {
    format!(
        "To run an event that a script skipped, use `hookgate replay ID --handler {handler}`; for many, use `--since` with \
         `--plan`. An event that `order = \"latest\"` dropped needs `--force`, which overwrites any newer state and repeats \
         the rest of its batch. The caller of a dropped command was told that it failed, and may have sent it again"
    )
}

/// Finds the events that missed a handler while another configuration was active.
pub(super) async fn missed_events(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let finding = |Missed {
                       handler,
                       events,
                       doubtful,
                       dropped,
                       reasons,
                       oldest,
                       newest,
                   }| {
        let [from, to] = [oldest, newest].map(|at| at.0.format("%Y-%m-%d %H:%M:%S"));
        let mut summary = format!(
            "{} handler {handler} (received from {from} to {to} UTC)",
            counted(events, "event missed", "events missed")
        );
        if let [reason] = reasons.as_slice() {
            let each = if events == 1 { "It" } else { "Each" };
            summary += &format!(
                ". {each} waits for you because {}",
                Reason::from(reason.clone()).explanation()
            );
        }
        let command = format!("hookgate handlers catch-up {handler}");
        let mut run = format!("Run them with `{command}`");
        if doubtful > 0 {
            run =
                format!("Check them with `{command} --plan`, then run them with `{command} --yes`");
        }

        if dropped == events {
            run = format!("List them with `{command} --plan` and replay them");
        }
        let mut advice = format!("{run}, or dismiss them with `{command} --dismiss`");
        if dropped > 0 {
            summary += &format!("; that configuration's order or script has dropped {dropped}");
            advice += &format!(". {}", advice_for_dropped_events(&handler));
        }

        let detail = json!({ "events": events, "doubtful": doubtful, "dropped": dropped, "oldest": oldest, "newest": newest });
        Finding::new(&kinds::HANDLER_MISSED, &handler, summary)
            .advice(advice)
            .count(events)
            .detail(detail)
    };

    let mut found: Vec<Finding> = missed::by_handler(conn)
        .await?
        .into_iter()
        .map(finding)
        .collect();
    for handler in gaps::overdue_handlers(conn).await? {
        let summary = format!(
            "Events may have missed handler {handler}, and the search for them is still running"
        );
        found.push(Finding::new(&kinds::HANDLER_UNSEARCHED, &handler, summary));
    }
    Ok(found)
}
