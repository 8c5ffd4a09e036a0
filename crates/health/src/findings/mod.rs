//! Answers "what needs attention" for the API, `status`, the dashboard, the metrics and the alert events.
//!
//! To add a kind of finding, declare it in [`kinds`], write a function like those in `sources.rs`, and add a line to
//! `run_checks`. Add the rows that it reads to `changes.sql` or `backlog.sql`, or an idle gateway will be slow to
//! alert about it.

mod backfills;
mod conditions;
mod continuity;
mod database;
mod delivery_ids;
mod endpoints;
mod failed_event;
mod failing_handlers;
mod finding;
mod handlers;
pub mod incident;
mod intake;
pub mod locks;
mod long_pauses;
mod notices;
mod outbox;
mod overtaken;
mod processes;
mod proxies;
mod removed_handlers;
mod repair;
mod sources;
mod sql;
mod tenants;

use sqlx::PgConnection;

pub use finding::{Finding, Severity};
pub(crate) use handlers::ALL_HANDLERS;
use hookgate_base::sqlstate::ErrorClass;
use hookgate_config::findings::kinds;
use hookgate_receive::rejected::release::Receiving;
use hookgate_store::sql::sql;
pub use intake::backlog;
pub use processes::{advice_for_dropped_events, no_worker};
pub use sources::sources_rejecting_webhooks;

/// Returns all findings. `conn` must be in a transaction, which may be read-only. `receiving` is what this
/// process knows apart from the database.
pub async fn find(conn: &mut PgConnection, receiving: &Receiving) -> sqlx::Result<Vec<Finding>> {
    let found = run_checks(conn, receiving).await?;
    Ok(found.into_iter().map(Finding::with_quotes).collect())
}

/// Like [`find`], but with a link to each failed event in place of the texts that may quote its payload.
pub(crate) async fn find_for_alerts(
    conn: &mut PgConnection,
    receiving: &Receiving,
    dashboard_url: Option<&str>,
) -> sqlx::Result<Vec<Finding>> {
    let mut found = run_checks(conn, receiving).await?;
    for finding in &mut found {
        failed_event::add_link(finding, dashboard_url);
    }
    Ok(found)
}

async fn run_checks(conn: &mut PgConnection, receiving: &Receiving) -> sqlx::Result<Vec<Finding>> {
    let mut found = Vec::new();
    // Rolling back after each check releases its table locks, and keeps a failed statement from hiding other findings.
    // The savepoint stays valid: https://www.postgresql.org/docs/current/sql-rollback-to.html
    sql!("savepoint findings").run(conn).await?;
    macro_rules! check {
        ($what:literal, $function:path $(, $receiving:ident)?) => {
            let checked = $function(&mut *conn $(, $receiving)?).await;
            found.extend(checked.or_else(|error| not_checked($what, error))?);
            roll_back(conn).await?;
        };
    }
    check!("privileges", database::privileges);
    check!("partitions", database::partitions);
    check!("maintenance", database::maintenance);
    check!("restores", continuity::went_back);
    check!("copies", continuity::copy);
    found.extend(continuity::foreign_stores(receiving));
    check!("downtime", continuity::gaps);
    check!("ingest", processes::no_ingest);
    check!("sources", processes::no_source, receiving);
    found.extend(processes::stall());
    check!("configuration", processes::configuration);
    check!("missed events", processes::missed_events);
    found.extend(intake::logs(receiving));
    check!("faults of intake logs", intake::faults, receiving);
    check!("intake logs of others", intake::unshared_logs);
    check!("dead jobs", handlers::dead_jobs);
    check!("overtaken jobs", overtaken::overtaken_jobs);
    check!("steps", handlers::unsettled);
    check!("lanes", handlers::stopped_lanes);
    check!("former keys", handlers::former_lanes);
    check!("tenants", tenants::missing);
    check!("pauses of tenants", tenants::unpaused);
    check!("queues", handlers::queues);
    check!("answers", notices::doubted);
    check!("notices", notices::recent);
    check!("conditions", conditions::unmatched, receiving);
    check!("backfills", backfills::stopped);
    check!("outbox", outbox::late);
    check!("messages", outbox::unrouted);
    check!("proxied requests", proxies::held);
    check!("approved requests", proxies::unsent);
    check!("proxies", proxies::faults);
    check!("breakers", handlers::breakers);
    failing_handlers::mark_consequences(&mut found);
    check!("pauses", handlers::pauses);
    check!("long pauses", long_pauses::find);

    // This must follow all checks of handlers, because it changes their findings.
    if let Err(error) = removed_handlers::revise(&mut *conn, &mut found).await {
        found.extend(not_checked("removed handlers", error)?);
    }
    roll_back(conn).await?;

    // Findings about sources come last, because those about customer endpoints are then grouped by template.
    let first_source_finding = found.len();
    check!("refusals", sources::refusals, receiving);
    check!("rejected webhooks", sources::authentic_refusals);
    check!("conflicts", sources::conflicts);
    check!("parked deliveries", sources::parked);
    check!("event types", sources::untyped);
    if !receiving.sources_with_own_delivery_id().is_empty() {
        check!("event ids", delivery_ids::unmatched, receiving);
    }
    check!("silent sources", sources::silent, receiving);
    check!("max_silence", sources::silent_too_long, receiving);
    check!("repair", repair::repair);
    check!("secrets", sources::unused_secrets, receiving);
    continuity::remove_overdue_repair_of_copy(&mut found);
    let source_findings = found.split_off(first_source_finding);

    continuity::adjust_intake_advice(&mut found);
    let samples = match endpoints::samples(&mut *conn, &source_findings).await {
        Ok(samples) => samples,
        Err(error) => {
            found.extend(not_checked("endpoints", error)?);
            endpoints::Samples::new()
        }
    };
    roll_back(conn).await?;
    found.extend(endpoints::by_template(source_findings, &samples));
    Ok(found)
}

/// Returns those findings of [`find`] that need no database.
pub(crate) fn local(receiving: &Receiving) -> Vec<Finding> {
    let mut found = continuity::foreign_stores(receiving);
    found.extend(processes::stall());
    found.extend(intake::logs(receiving));
    found
}

async fn roll_back(conn: &mut PgConnection) -> sqlx::Result<()> {
    sql!("rollback to savepoint findings").run(conn).await
}

/// Turns a refused statement into a finding, because what could not be checked is not known to be well. An outage stays
/// an error.
fn not_checked(what: &str, error: sqlx::Error) -> sqlx::Result<Vec<Finding>> {
    let why = match ErrorClass::from_error(&error) {
        Some(ErrorClass::Canceled | ErrorClass::Locked) => "the database took too long".to_owned(),
        Some(refusal) if !refusal.is_outage() => hookgate_store::database::without_rows(&error),
        _ => return Err(error),
    };
    Ok(vec![Finding::new(
        &kinds::CHECK_FAILED,
        what,
        format!("Could not check {what}: {why}"),
    )])
}
