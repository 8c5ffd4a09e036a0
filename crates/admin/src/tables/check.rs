//! Collects the facts about each state table, and detects a table that has lost its rows.

use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use hookgate_api::Operator;
use hookgate_api::configured::{BackfillOptions, TableAccess};
use hookgate_base::counted;
use hookgate_base::intervals::scaled;
use hookgate_base::state_table::Inspection;
use hookgate_health::findings::sources_rejecting_webhooks;
use hookgate_repair::backfill;
use hookgate_repair::backfill::report::BackfillState;
use hookgate_repair::report::{self, Which};
use hookgate_store::database::single;
use hookgate_store::outage;
use hookgate_store::sql::admin::notices;
use hookgate_store::sql::retention::partitions;
use hookgate_store::sql::search::Stamp;
use hookgate_store::sql::tables::coverage::{self, Coverage};

use super::api::TableStatus;
use super::coverage::{needed_backfills, unloadable_types};
use super::sql;
use super::summary::{RowCheck, TableFacts};

const MIN_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Checks the tables even if nobody asks for their status. It does so only after an event was applied, so an idle
/// gateway does not connect to their databases.
#[derive(Debug, Default)]
pub(crate) struct BackgroundCheck {
    checked_at: Option<Instant>,
    last_event_at: Option<Stamp>,
}

impl BackgroundCheck {
    pub(crate) async fn run_if_due(&mut self, operator: &Operator) -> sqlx::Result<()> {
        let settings = operator.settings();
        let forwards: Vec<String> = settings.configured.backfills.keys().cloned().collect();
        let is_too_soon = self
            .checked_at
            .is_some_and(|at| at.elapsed() < scaled(MIN_CHECK_INTERVAL));
        if forwards.is_empty() || is_too_soon {
            return Ok(());
        }

        let last_event_at = sql::last_event_at(&mut *operator.read().await?, &forwards).await?;
        if last_event_at != self.last_event_at {
            self.checked_at = Some(Instant::now());
            Box::pin(check_tables(operator)).await?;
            self.last_event_at = last_event_at;
        }
        Ok(())
    }
}

/// Returns the status of each table. If one has lost its rows, this also marks its backfills as failed.
pub(super) async fn check_tables(operator: &Operator) -> sqlx::Result<Vec<TableStatus>> {
    let settings = operator.settings();
    let forwards = &settings.configured.destinations;
    let mut items = Vec::new();
    if forwards.values().all(|target| target.state_table.is_none()) {
        return Ok(items);
    }

    let mut tx = operator.read().await?;
    let now = partitions::now(&mut tx).await?;
    let backfills = backfill::report::latest(&mut tx).await?;
    let repairs = report::read(&mut tx, Which::All).await?;
    let rejecting = sources_rejecting_webhooks(&mut tx, &operator.receiving).await?;
    let has_log = operator.intake.as_ref().is_some_and(|log| log.is_open());
    let outage_ended_at = if has_log {
        sql::recent_outage_end(&mut tx, notices::UNBUFFERED).await?
    } else if operator.recording.is_in_outage() {
        // The database is back, but the outage's notice is not stored yet.
        Some(Stamp(now))
    } else {
        sql::recent_outage_end(&mut tx, notices::OUTAGE).await?
    };

    let mut found = Vec::new();
    for (forward, target) in forwards {
        let Some(table) = &target.state_table else {
            continue;
        };
        let Some(mut queue) = sql::queue(&mut tx, forward).await? else {
            continue;
        };
        // A forward stays subscribed to the old name of a renamed source.
        queue
            .sources
            .retain(|name| settings.configured.sources.contains_key(name));

        let recorded = Recorded {
            parts: coverage::read(&mut tx, forward).await?,
            lost_events: coverage::last_lost_events(&mut tx, forward).await?,
        };
        found.push((forward, table, queue, recorded));
    }
    // Release the connection before waiting for other databases.
    drop(tx);

    for (forward, table, queue, recorded) in found {
        let mut facts = TableFacts {
            repairs: repairs
                .iter()
                .filter(|repair| queue.sources.contains(&repair.source))
                .cloned()
                .collect(),
            backfill: backfills
                .iter()
                .find(|run| run.forward == *forward)
                .cloned(),
            has_rejected_webhooks: rejecting.iter().any(|name| queue.sources.contains(name)),
            outage_ended_at,
            queue,
            ..TableFacts::default()
        };

        if let Some(options) = settings.configured.backfills.get(forward)
            && let Some(access) = settings.configured.tables.get(forward)
            && !options.scope.sources.is_empty()
        {
            let checking = check_coverage(operator, forward, options, access, recorded, &mut facts);
            Box::pin(checking).await;
        }

        items.push(TableStatus {
            forward: forward.clone(),
            table: table.clone(),
            state: facts.state(),
            summary: facts.summary(now),
            needs_backfill: facts.needs_backfill(),
            backfill_commands: facts.backfill_commands(forward),
            reconciled_up_to: facts.reconciled_up_to(),
            queue: facts.queue,
            backfill: facts.backfill,
        });
    }
    Ok(items)
}

/// What hookgate's database says about the parts of a table.
struct Recorded {
    parts: Vec<Coverage>,
    /// When each source last lost an event for good.
    lost_events: Vec<(String, DateTime<Utc>)>,
}

/// Adds to `facts` which parts need a backfill. If it can't store what it finds, for example in a read-only database,
/// the facts are still right.
async fn check_coverage(
    operator: &Operator,
    forward: &str,
    options: &BackfillOptions,
    access: &TableAccess,
    recorded: Recorded,
    facts: &mut TableFacts,
) {
    let mut parts = recorded.parts;
    for (source, lost_at) in recorded.lost_events {
        if uncover_before(&mut parts, &source, lost_at) {
            let stored = record_lost_event(operator, forward, &source, lost_at).await;
            outage::record_result("lost_rows", &stored);
        }
    }

    let mut accounts = Vec::new();
    match access.inspect(&operator.pool).await {
        Ok(inspection) => {
            facts.rows = check_rows(&inspection, &parts);
            accounts = inspection.accounts;
        }
        Err(error) => facts.rows = RowCheck::Failed(error.to_string()),
    }

    let stored = record_lost_rows(operator, facts).await;
    outage::record_result("lost_rows", &stored);
    if matches!(facts.rows, RowCheck::LostWrites | RowCheck::TooFew { .. }) {
        for part in &mut parts {
            part.covered_since = None;
        }
    }

    facts.needed_backfills = needed_backfills(forward, options, &parts, &accounts);
    facts.unloadable_types = unloadable_types(&options.scope);
    facts.has_new_key = parts
        .iter()
        .any(|part| part.has_new_key && part.covered_since.is_some());
}

/// Returns whether any of the source's parts was loaded before `time`.
fn uncover_before(parts: &mut [Coverage], source: &str, time: DateTime<Utc>) -> bool {
    let mut has_changed = false;
    for part in parts {
        if part.source == source && part.covered_since.is_some_and(|since| since < time) {
            part.covered_since = None;
            has_changed = true;
        }
    }
    has_changed
}

/// The evidence of a lost event expires, so its effect is stored.
async fn record_lost_event(
    operator: &Operator,
    forward: &str,
    source: &str,
    time: DateTime<Utc>,
) -> sqlx::Result<()> {
    let mut conn = single(&operator.pool).await?;
    coverage::end_before(&mut conn, forward, source, time).await?;
    conn.done().await
}

/// Hookgate never deletes the rows of a covered part. So if most of the listed objects have none, somebody else has deleted them.
fn check_rows(inspection: &Inspection, parts: &[Coverage]) -> RowCheck {
    let covered: Vec<&Coverage> = parts
        .iter()
        .filter(|part| part.covered_since.is_some())
        .collect();
    let listed: i64 = covered.iter().map(|part| part.listed).sum();
    let expected = (listed - listed / 2).min(Inspection::MAX_ROWS);

    if inspection.has_lost_writes && !covered.is_empty() {
        RowCheck::LostWrites
    } else if inspection.rows < expected {
        RowCheck::TooFew {
            found: inspection.rows,
            listed,
        }
    } else {
        RowCheck::Passed
    }
}

async fn record_lost_rows(operator: &Operator, facts: &TableFacts) -> sqlx::Result<()> {
    let (RowCheck::TooFew { found, listed }, Some(latest)) = (&facts.rows, &facts.backfill) else {
        return Ok(());
    };
    if latest.state == BackfillState::Running {
        return Ok(());
    }

    let reason = format!(
        "the table was later emptied or replaced, and had only {found} of {}",
        counted(listed, "row", "rows")
    );
    let mut conn = single(&operator.pool).await?;
    if !sql::has_later_backfill(&mut conn, &latest.forward, latest.id).await? {
        coverage::reset_table(&mut conn, &latest.forward, &reason).await?;
    }
    conn.done().await
}
