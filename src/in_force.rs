//! Decides which configuration is in force. The database holds it, and every process compares its own file with it.
//!
//! Promise: data is deleted only by the limits in force, whichever process deletes it. A file can raise a limit at
//! once. A lower limit is only announced, and takes effect through [`announcement`].

pub(crate) mod announcement;
mod comparison;
pub(crate) mod own_process;
pub(crate) mod report;
mod written;

use std::collections::BTreeMap;
use std::time::Duration;

use chrono::TimeDelta;
use sqlx::PgConnection;

use crate::config::{OUTBOX, ProcessRole, RetentionClass};
use crate::registry;
use crate::store::configuration::{self as store, Limits};
use crate::store::registry::{self as registry_rows, SourceRow};
use crate::store::{partitions, removed_sources};
pub(crate) use written::FileSettings;

/// How long a lower limit is announced before it takes effect by itself. The time covers a weekend.
const NOTICE: Duration = Duration::from_secs(3 * 86_400);

/// Puts a file in force as far as it may: the sources and limits if its process receives webhooks, and the handlers if
/// it runs them, unless a higher release has set them. With `force`, neither roles nor releases matter.
///
/// The caller's transaction holds the registry's lock until it ends.
pub(crate) async fn put(tx: &mut PgConnection, file: &FileSettings, force: bool) -> sqlx::Result<()> {
    let (has_sources, has_handlers) =
        (force || file.runs(ProcessRole::Ingest), force || file.runs(ProcessRole::Worker));
    // Look before taking the lock, which stops the recording of webhooks.
    let is_new_to_limits = has_sources && !store::limits(tx).await?.are_set();
    let may_be_shorter =
        is_new_to_limits && store::leading(tx).await?.release.is_some() && would_delete(tx, &file.limits).await?;
    registry_rows::lock(tx).await?;
    if force {
        let sources: Vec<&str> = file.sources.iter().map(|source| &*source.name).collect();
        let handlers: Vec<&str> = file.handlers.iter().map(|handler| &*handler.name).collect();
        store::lower_release(tx, &sources, &handlers, file.release).await?;
    }
    let (mut sources, mut changed) = match has_sources {
        true => put_limits(tx, file, force, may_be_shorter).await?,
        false => (Vec::new(), false),
    };
    let handlers = if has_handlers { file.handlers.as_slice() } else { &[] };
    if handlers.iter().any(|handler| handler.from == OUTBOX) {
        sources.push(registry::internal_source(OUTBOX));
    }
    registry::declare_on(tx, &sources, handlers, file.release, &file.sources).await?;
    if has_sources {
        let names: Vec<&str> = file.sources.iter().map(|source| &*source.name).collect();
        removed_sources::unmark(tx, &names).await?;
        changed |= store::set_digests(tx, "source", &file.source_digests, file.release).await?;
    }
    if has_handlers {
        changed |= store::set_digests(tx, "handler", &file.handler_digests, file.release).await?;
    }
    if changed {
        registry_rows::raise(tx).await?;
    }
    Ok(())
}

/// Raises the limits that the file wants higher, and announces those that it wants lower. Returns the file's sources,
/// each with the retention class that may apply now, and whether anything changed.
///
/// A database from before the limits were stored has none. If the file's would delete something there
/// (`may_be_shorter`), they may be lower than those that applied so far, so they are announced too.
async fn put_limits(
    tx: &mut PgConnection,
    file: &FileSettings,
    force: bool,
    may_be_shorter: bool,
) -> sqlx::Result<(Vec<SourceRow>, bool)> {
    let (before, mut limits) = (store::leading(tx).await?.release, store::limits(tx).await?);
    let leads = force || before.is_none_or(|release| release <= file.release);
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
    let lower = file.lower_than(&limits, &stored);
    let mut announced: BTreeMap<String, i64> = lower.clone();
    announced.retain(|setting, _| leads || !file.limits.0.contains_key(setting));
    let mut sources = file.sources.clone();
    for source in &mut sources {
        let setting = written::class_setting(&source.name);
        if let Some(in_force) = stored.get(&source.name).filter(|_| lower.contains_key(&setting)) {
            source.retention.clone_from(&in_force.retention);
            if in_force.release > file.release {
                announced.remove(&setting);
            }
        }
    }
    // Raising the release is a deliberate act. With an equal one, this may be a stray process with the wrong file.
    let is_deliberate = before.is_some_and(|release| release < file.release) || !limits.are_set();
    changed |= store::announce(tx, &announced, file.release, is_deliberate.then_some(NOTICE)).await?;
    // A file of any release takes an announcement back, so that going back to the earlier file saves the data.
    let content: Vec<String> = file.settings().filter(|setting| !lower.contains_key(setting)).collect();
    changed |= store::withdraw(tx, &content).await?;
    Ok((sources, changed))
}

/// Whether the database holds anything that these limits would delete now.
async fn would_delete(conn: &mut PgConnection, limits: &Limits) -> sqlx::Result<bool> {
    let (now, retention) = (partitions::now(conn).await?, limits.retention());
    let before = |age: Duration| now.checked_sub_signed(TimeDelta::from_std(age).ok()?);
    for class in RetentionClass::ALL {
        if let Some(end) = before(retention.of(class))
            && store::has_payloads_before(conn, class.as_str(), partitions::first_id(end.date_naive()), end).await?
        {
            return Ok(true);
        }
    }
    // Receipts expire all the time, so a few have always outlived their limit.
    if let Some(end) = before(retention.receipts.saturating_add(Duration::from_secs(86_400)))
        && store::has_receipts_before(conn, partitions::first_id_at(end)).await?
    {
        return Ok(true);
    }
    store::quarantine_exceeds(conn, limits.quarantine()).await
}
