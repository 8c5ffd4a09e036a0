//! Keeps a notice for each database in which public roles can use a table of hookgate's.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hookgate_api::Operator;
use hookgate_api::settings::Settings;
use hookgate_base::intervals::scaled;
use hookgate_store::database::single;
use hookgate_store::sql::admin::notices;
use hookgate_store::sql::tables::exposure::{self, Exposed};

/// A notice is shown for a day. Checking more often would keep waking up a serverless database.
const INTERVAL: Duration = Duration::from_secs(12 * 3600);
/// An open table is checked more often, so that its notice ends soon after the fix.
const INTERVAL_WHILE_EXPOSED: Duration = Duration::from_secs(45);
/// The subject of the notice about hookgate's own database.
const OWN_DATABASE: &str = "database";

/// Checks at the start, after each reload, and then at intervals.
#[derive(Default)]
pub(crate) struct ExposureCheck {
    /// The settings that were checked last, and when they are due again.
    last: Option<(Arc<Settings>, Instant)>,
}

impl ExposureCheck {
    pub(crate) async fn run_if_due(&mut self, operator: &Operator) -> sqlx::Result<()> {
        let settings = operator.settings();
        if let Some((checked, due_at)) = &self.last
            && Arc::ptr_eq(checked, &settings)
            && Instant::now() < *due_at
        {
            return Ok(());
        }
        self.last = Some((Arc::clone(&settings), Instant::now() + INTERVAL));

        let mut results = Vec::new();
        for (forward, table) in &settings.configured.tables {
            // The forward reports it if its database is unavailable.
            if let Ok(exposed) = table.exposed_tables().await {
                results.push((forward.clone(), exposed));
            }
        }

        let mut conn = single(&operator.pool).await?;
        let in_own_database = exposure::find(&mut conn, None).await?;
        results.push((OWN_DATABASE.to_owned(), in_own_database));

        for (about, exposed) in &results {
            if exposed.is_empty() {
                notices::remove(&mut conn, notices::EXPOSED, about).await?;
            } else {
                notices::record(&mut conn, notices::EXPOSED, about, &describe(exposed)).await?;
                self.last = Some((
                    Arc::clone(&settings),
                    Instant::now() + scaled(INTERVAL_WHILE_EXPOSED),
                ));
            }
        }
        conn.done().await
    }
}

fn describe(exposed: &[Exposed]) -> String {
    let mut tables: Vec<&str> = Vec::new();
    let mut roles: BTreeSet<&str> = BTreeSet::new();
    for table in exposed {
        tables.push(&table.name);
        roles.extend(table.roles.iter().map(String::as_str));
    }

    let tables = tables.join(", ");
    let roles = Vec::from_iter(roles).join(", ");
    format!(
        "Public roles can read or change {tables}. To prevent that, use `revoke all on {tables} from {roles}`"
    )
}
