//! Answers "what needs attention" for the API, `status`, the dashboard, the metrics and the alert events.
//!
//! To add a kind of finding, declare it in [`kinds`], write a function like those in `of_sources.rs`, and add a line to
//! [`find`].

mod finding;
pub mod incident;
mod of_answers;
mod of_conditions;
mod of_continuity;
mod of_database;
mod of_endpoints;
mod of_failing;
mod of_handlers;
mod of_intake;
mod of_outbox;
mod of_process;
mod of_proxies;
mod of_repair;
mod of_sources;
mod of_tenants;
mod sql;

use sqlx::PgConnection;

pub use finding::{Finding, Severity};
use hookgate_base::sqlstate::ErrorClass;
use hookgate_config::findings::kinds;
use hookgate_receive::rejected::release::Receiving;
use hookgate_store::sql::sql;
pub(crate) use of_handlers::ALL_HANDLERS;
pub use of_intake::backlog;
pub use of_process::{no_worker, replaying_dropped};

/// Returns all findings. `conn` must be in a transaction, which may be read-only. `receiving` is what this
/// process knows apart from the database.
pub async fn find(conn: &mut PgConnection, receiving: &Receiving) -> sqlx::Result<Vec<Finding>> {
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
    check!("privileges", of_database::privileges);
    check!("partitions", of_database::partitions);
    check!("maintenance", of_database::maintenance);
    check!("restores", of_continuity::went_back);
    found.extend(of_continuity::foreign_stores(receiving));
    check!("ingest", of_process::no_ingest);
    found.extend(of_process::stall());
    check!("configuration", of_process::configuration);
    check!("missed events", of_process::missed_events);
    found.extend(of_intake::logs(receiving));
    check!("faults of intake logs", of_intake::faults, receiving);
    check!("intake logs of others", of_intake::unshared_logs);
    check!("dead jobs", of_handlers::dead_jobs);
    check!("steps", of_handlers::unsettled);
    check!("lanes", of_handlers::stopped_lanes);
    check!("former keys", of_handlers::former_lanes);
    check!("tenants", of_tenants::missing);
    check!("pauses of tenants", of_tenants::unpaused);
    check!("queues", of_handlers::queues);
    check!("answers", of_answers::doubted);
    check!("notices", of_answers::noticed);
    check!("conditions", of_conditions::unmatched, receiving);
    check!("outbox", of_outbox::late);
    check!("messages", of_outbox::unhandled);
    check!("proxied requests", of_proxies::held);
    check!("approved requests", of_proxies::unsent);
    check!("proxies", of_proxies::faults);
    check!("breakers", of_handlers::breakers);
    check!("pauses", of_handlers::pauses);
    let of_sources = found.len();
    check!("refusals", of_sources::refusals, receiving);
    check!("wrong paths", of_sources::misdirected);
    check!("conflicts", of_sources::conflicts);
    check!("parked deliveries", of_sources::parked);
    check!("event types", of_sources::untyped);
    check!("silent sources", of_sources::silent, receiving);
    check!("repair", of_repair::repair);
    check!("secrets", of_sources::unused_secrets, receiving);
    let of_sources = found.split_off(of_sources);
    of_continuity::correct_waiting(&mut found);
    let samples = match of_endpoints::samples(&mut *conn, &of_sources).await {
        Ok(samples) => samples,
        Err(error) => {
            found.extend(not_checked("endpoints", error)?);
            of_endpoints::Samples::new()
        }
    };
    roll_back(conn).await?;
    found.extend(of_endpoints::by_template(of_sources, &samples));
    Ok(found)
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
