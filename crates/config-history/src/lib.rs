//! Decides which configuration is *active*. Processes that share a database can have different files, for
//! example during a rollout. So the database holds the active settings, and each process compares its own
//! file with them ([`own_process`]).
//!
//! - A process [activates](activate) its file when it starts or reloads, unless the active settings have
//!   a higher `registry.release`.
//! - Data is deleted only by the active *limits*, such as retention periods. A file can raise a limit at
//!   once. A lower limit is first [announced](announcement), so that a wrong file deletes nothing.
//! - Active settings that no running process has any more are [reverted](revert).
//! - Settings that can keep events from a handler are recorded as [`revisions`], so that the [`missed`]
//!   events can be found after a rollback.

#![allow(
    missing_docs,
    rustdoc::private_intra_doc_links,
    reason = "most items are public only to the other crates"
)]

pub mod announcement;
mod comparison;
mod file_settings;
mod listening;
pub mod missed;
pub mod own_process;
mod proxies;
mod reductions;
pub mod removed_sources;
mod renamed_handlers;
pub mod replaced_forwards;
pub mod report;
mod revert;
mod revisions;
mod stored_locations;
mod table_coverage;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chrono::TimeDelta;
use hookgate_config::{OUTBOX, ProcessRole, RetentionClass};
use hookgate_store::registry;
use hookgate_store::sql::config::configuration::{self as store, Limits};
use hookgate_store::sql::config::handler_identity;
use hookgate_store::sql::config::history::{filters, first_handlers};
use hookgate_store::sql::config::registry::{self as registry_rows, HandlerRow, SourceRow};
use hookgate_store::sql::retention::partitions;
use sqlx::PgConnection;

pub use file_settings::FileSettings;
use reductions::{Reductions, class_setting, retention_settings};
use revert::Part;

/// How long a lower limit is announced before it takes effect by itself. The time covers a weekend.
const NOTICE_PERIOD: Duration = Duration::from_secs(3 * 86_400);

/// Why a file is being activated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trigger<'a> {
    /// Its process starts or reloads.
    StartOrReload,
    /// An operator runs `hookgate reload --force`.
    Forced,
    /// No running process has the active settings of these parts. The other parts stay as they are.
    Revert(&'a BTreeSet<Part>),
}

impl Trigger<'_> {
    fn covers(self, part: &Part) -> bool {
        if let Self::Revert(parts) = self {
            parts.contains(part)
        } else {
            true
        }
    }
}

/// Activates a file as far as it may: the sources and limits if its process receives webhooks, and the handlers if
/// it runs them, unless a higher release has set them. With `force`, neither roles nor releases matter.
///
/// The caller's transaction holds the registry's lock until it ends.
pub async fn activate(tx: &mut PgConnection, file: &FileSettings, force: bool) -> sqlx::Result<()> {
    let trigger = if force {
        Trigger::Forced
    } else {
        Trigger::StartOrReload
    };
    apply(tx, file, trigger).await
}

async fn apply(
    tx: &mut PgConnection,
    file: &FileSettings,
    trigger: Trigger<'_>,
) -> sqlx::Result<()> {
    let force = trigger == Trigger::Forced;
    let has_sources = force || file.runs(ProcessRole::Ingest);
    let has_handlers = force || file.runs(ProcessRole::Worker);

    // Look before taking the lock, which stops the recording of webhooks.
    let is_new_to_limits = has_sources && !store::limits(tx).await?.are_set();
    let may_be_shorter = is_new_to_limits
        && store::leading(tx).await?.release.is_some()
        && would_delete(tx, &file.limits).await?;

    // Select the parts of the file that are to be activated.
    let has_source = |name: &String| has_sources && trigger.covers(&Part::Source(name.clone()));
    let has_handler = |name: &String| has_handlers && trigger.covers(&Part::Handler(name.clone()));
    let names: Vec<&str> = file
        .sources
        .iter()
        .map(|it| &it.name)
        .filter(|it| has_source(it))
        .map(|it| &**it)
        .collect();
    let mut handlers: Vec<HandlerRow> = file
        .handlers
        .iter()
        .filter(|it| has_handler(&it.name))
        .cloned()
        .collect();
    let (mut source_digests, mut handler_digests) =
        (file.source_digests.clone(), file.handler_digests.clone());
    source_digests.retain(|name, _| has_source(name));
    handler_digests.retain(|name, _| has_handler(name));

    registry_rows::lock(tx).await?;
    store::record_declared(tx, &file.fingerprint).await?;
    let ignores_releases = trigger != Trigger::StartOrReload;
    let has_renamed = renamed_handlers::rename(tx, file, &mut handlers, ignores_releases).await?;
    if ignores_releases {
        let handlers: Vec<&str> = handlers.iter().map(|handler| &*handler.name).collect();
        store::lower_release(tx, &names, &handlers, file.release).await?;
    }

    let (mut sources, mut changed) = match has_sources {
        true => activate_limits(tx, file, trigger, may_be_shorter).await?,
        false => (Vec::new(), false),
    };
    sources.retain(|source| has_source(&source.name));
    if handlers.iter().any(|handler| handler.from == OUTBOX) {
        sources.push(registry::internal_source(OUTBOX));
    }

    filters::record_changes(
        tx,
        &handlers,
        file.release,
        &file.fingerprint,
        matches!(trigger, Trigger::Revert(_)),
    )
    .await?;
    table_coverage::update(tx, file, &handlers).await?;
    let before = handler_identity::all(tx).await?;
    registry::declare_on(tx, &sources, &handlers, file.release, &file.sources).await?;
    first_handlers::note_removed_secrets(tx, &file.sources_with_secrets, &file.secret_usage_ids)
        .await?;
    renamed_handlers::remember(tx, file, &handlers).await?;
    replaced_forwards::record(tx, file, &before, &handlers, ignores_releases).await?;
    filters::open_gaps_after_restore(tx).await?;

    if has_sources {
        removed_sources::unmark(tx, &names).await?;
        changed |= proxies::activate(tx, file, trigger).await?;
        changed |= store::set_digests(tx, "source", &source_digests, file.release).await?;
    }
    if has_handlers {
        changed |= store::set_digests(tx, "handler", &handler_digests, file.release).await?;
    }

    // A release that was only lowered changes no row of the registry, and the processes must compare again.
    if changed || has_renamed || ignores_releases {
        registry_rows::increment_generation(tx).await?;
    }
    Ok(())
}

/// Raises the limits that the file wants higher, and announces those that it wants lower. Returns the file's sources,
/// each with the retention class that may apply now, and whether anything changed.
///
/// A database from before the limits were stored has none. If the file's would delete something there
/// (`may_be_shorter`), they may be lower than those that applied so far, so they are announced too.
async fn activate_limits(
    tx: &mut PgConnection,
    file: &FileSettings,
    trigger: Trigger<'_>,
    may_be_shorter: bool,
) -> sqlx::Result<(Vec<SourceRow>, bool)> {
    let before = store::leading(tx).await?.release;
    let mut limits = store::limits(tx).await?;
    let leads = match trigger {
        Trigger::StartOrReload => before.is_none_or(|release| release <= file.release),
        Trigger::Forced | Trigger::Revert(_) => trigger.covers(&Part::Limits),
    };

    let mut changed = false;
    if leads {
        store::lead(tx, file.release, &file.fingerprint).await?;
        if limits.are_set() || !may_be_shorter {
            for (setting, value) in &file.limits.0 {
                let kept = limits.0.entry(setting.clone()).or_insert(*value);
                *kept = (*kept).max(*value);
            }
            changed |= store::set_limits(tx, &limits).await?;
        }
    }

    let stored = store::sources(tx).await?;
    let reductions = Reductions::find(file, &limits, &stored);
    let lower = reductions.to_rows();
    let mut announced: BTreeMap<String, i64> = lower.clone();
    announced.retain(|setting, _| leads || !file.limits.0.contains_key(setting));

    let mut sources = file.sources.clone();
    for source in &mut sources {
        if reductions.has_source(&source.name)
            && let Some(active) = stored.get(&source.name)
        {
            source.retention.clone_from(&active.retention);
            if active.release > file.release {
                announced.remove(&class_setting(&source.name));
            }
        }
    }

    // Raising the release is a deliberate act. With an equal one, this may be a stray process with the wrong file.
    let is_raised = before.is_some_and(|release| release < file.release);
    let is_deliberate = !matches!(trigger, Trigger::Revert(_)) && (is_raised || !limits.are_set());
    changed |= store::announce(
        tx,
        &announced,
        file.release,
        is_deliberate.then_some(NOTICE_PERIOD),
    )
    .await?;

    // A file of any release takes an announcement back, so that going back to the earlier file saves the data.
    let content: Vec<String> = retention_settings(file)
        .filter(|setting| !lower.contains_key(setting))
        .collect();
    changed |= store::withdraw(tx, &content).await?;
    Ok((sources, changed))
}

/// Whether the database holds anything that these limits would delete now.
async fn would_delete(conn: &mut PgConnection, limits: &Limits) -> sqlx::Result<bool> {
    let now = partitions::now(conn).await?;
    let retention = limits.retention();
    let before = |age: Duration| now.checked_sub_signed(TimeDelta::from_std(age).ok()?);
    for class in RetentionClass::ALL {
        if let Some(end) = before(retention.of(class))
            && store::has_payloads_before(
                conn,
                class.as_str(),
                partitions::first_id(end.date_naive()),
                end,
            )
            .await?
        {
            return Ok(true);
        }
    }

    // Receipts expire all the time, so a few have always outlived their limit.
    if let Some(end) = before(
        retention
            .receipts
            .saturating_add(Duration::from_secs(86_400)),
    ) && store::has_receipts_before(conn, partitions::first_id_at(end)).await?
    {
        return Ok(true);
    }

    store::quarantine_exceeds(conn, limits.quarantine()).await
}
