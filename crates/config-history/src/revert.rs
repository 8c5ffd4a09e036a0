//! Reverts active settings that no running process has in its file. If a deploy is rolled back by stopping
//! its processes, the remaining processes activate their own files again.
//!
//! This is decided for each *part*: a source, a handler, a proxy, or the limits. Every process stores hashes
//! of its parts. A part is *orphaned* if no running process has the hash of its active settings. Only the
//! process with the highest release reverts it, and among equals the one with the newest file.

use hookgate_config::{Guards, ProcessRole};
use hookgate_store::database::begin;
use hookgate_store::sql::admin::audit::audit;
use hookgate_store::sql::config::configuration::{StoredHandler, StoredSource};
use hookgate_store::sql::config::{processes, registry};
use serde_json::json;
use sqlx::{PgConnection, PgPool};
use uuid::Uuid;

use crate::comparison::compare;
use crate::revisions::config_hash;
use crate::{FileSettings, Trigger};

/// The most parts that the log and the audit trail name.
const MAX_LISTED: usize = 20;

/// A part of the configuration that is activated as a whole.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    Limits,
    Source(String),
    Handler(String),
    Proxy(String),
}

impl Part {
    fn name(&self) -> String {
        match self {
            Self::Limits => "limits".to_owned(),
            Self::Source(name) => format!("source {name}"),
            Self::Handler(name) => format!("handler {name}"),
            Self::Proxy(name) => format!("proxy {name}"),
        }
    }

    /// A process stores this hash if its roles let it activate the part.
    fn name_hash(&self) -> i64 {
        config_hash(&json!(self.name()))
    }
}

/// A part whose active settings differ from a process's file, and that its roles let it activate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Contested {
    part: Part,
    /// The hash of the part's active settings.
    settings_hash: i64,
}

impl Contested {
    pub(super) fn handler_name(&self) -> Option<&String> {
        if let Part::Handler(name) = &self.part {
            Some(name)
        } else {
            None
        }
    }

    pub(super) fn source_name(&self) -> Option<&String> {
        if let Part::Source(name) = &self.part {
            Some(name)
        } else {
            None
        }
    }

    pub(super) fn limits(fingerprint: &str) -> Self {
        Self {
            part: Part::Limits,
            settings_hash: config_hash(&json!(["limits", fingerprint])),
        }
    }

    pub(super) fn source(it: &StoredSource) -> Self {
        let settings_hash = config_hash(&json!(["source", it.name, it.release, it.digest]));
        Self {
            part: Part::Source(it.name.clone()),
            settings_hash,
        }
    }

    pub(super) fn proxy(name: &str, release: i64, guards: &Guards) -> Self {
        Self {
            part: Part::Proxy(name.to_owned()),
            settings_hash: config_hash(&json!(["proxy", name, release, guards.without_api()])),
        }
    }

    /// The handler `name` of the process's file, which has been renamed to `it` or replaced by `it`.
    pub(super) fn succeeded_handler(name: &str, it: &StoredHandler) -> Self {
        Self {
            part: Part::Handler(name.to_owned()),
            ..Self::handler(it)
        }
    }

    pub(super) fn handler(it: &StoredHandler) -> Self {
        // A Rust handler has no digest, but may have taken over the name of a handler that had one.
        let digest = it.digest.as_ref().filter(|_| it.kind != "rust");
        let settings = json!([
            it.kind,
            it.sources,
            it.patterns,
            it.ordering,
            it.routing.0,
            digest
        ]);
        Self {
            part: Part::Handler(it.name.clone()),
            settings_hash: config_hash(&json!(["handler", it.name, it.release, settings])),
        }
    }
}

/// The hashes that a process with this file stores. Its settings count whatever its roles, because it can
/// force them.
pub(super) fn config_hashes(file: &FileSettings) -> Vec<i64> {
    let mut hashes = vec![Contested::limits(&file.fingerprint).settings_hash];
    for it in &file.sources {
        hashes.push(config_hash(&json!([
            "source",
            it.name,
            file.release,
            file.source_digests.get(&it.name)
        ])));
    }
    for it in &file.handlers {
        let settings = json!([
            it.kind,
            it.from,
            it.patterns,
            it.ordering,
            it.routing,
            file.handler_digests.get(&it.name)
        ]);
        hashes.push(config_hash(&json!([
            "handler",
            it.name,
            file.release,
            settings
        ])));
    }
    hashes.extend(
        file.proxies
            .iter()
            .map(|(name, guards)| Contested::proxy(name, file.release, guards).settings_hash),
    );

    if file.runs(ProcessRole::Ingest) {
        hashes.push(Part::Limits.name_hash());
        hashes.extend(
            file.proxies
                .keys()
                .map(|name| Part::Proxy(name.clone()).name_hash()),
        );
        hashes.extend(
            file.sources
                .iter()
                .map(|source| Part::Source(source.name.clone()).name_hash()),
        );
    }

    if file.runs(ProcessRole::Worker) {
        hashes.extend(
            file.handlers
                .iter()
                .map(|handler| Part::Handler(handler.name.clone()).name_hash()),
        );
    }
    hashes
}

/// Those of the parts that no running process has, and that are this process's to revert.
pub(super) async fn orphaned(
    conn: &mut PgConnection,
    process: Uuid,
    contested: &[Contested],
) -> sqlx::Result<Vec<Contested>> {
    let (settings, names): (Vec<i64>, Vec<i64>) = contested
        .iter()
        .map(|one| (one.settings_hash, one.part.name_hash()))
        .unzip();
    let mut free = processes::unclaimed(conn, process, &settings, &names).await?;
    free.sort_unstable();
    Ok(contested
        .iter()
        .filter(|one| free.binary_search(&one.settings_hash).is_ok())
        .cloned()
        .collect())
}

/// Activates the file for those of these parts that are still orphaned. A lower limit is only announced, and never
/// becomes due by this.
///
/// Transaction: the settings, the gaps that they close and the audit record commit together.
pub(super) async fn revert_orphaned(
    pool: &PgPool,
    process: Uuid,
    file: &FileSettings,
    parts: &[Contested],
) -> sqlx::Result<()> {
    let mut tx = begin(pool).await?;
    registry::lock(&mut tx).await?;

    let mut contested = compare(&mut tx, file).await?.contested;
    let known: std::collections::HashSet<i64> = parts.iter().map(|one| one.settings_hash).collect();
    contested.retain(|one| known.contains(&one.settings_hash));
    let reverted = orphaned(&mut tx, process, &contested).await?;
    if reverted.is_empty() {
        return tx.rollback().await;
    }

    processes::overrule(
        &mut tx,
        &reverted
            .iter()
            .map(|one| one.settings_hash)
            .collect::<Vec<_>>(),
    )
    .await?;
    let names: Vec<String> = reverted
        .iter()
        .take(MAX_LISTED)
        .map(|one| one.part.name())
        .collect();
    crate::apply(
        &mut tx,
        file,
        Trigger::Revert(&reverted.into_iter().map(|one| one.part).collect()),
    )
    .await?;

    let host = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    let detail = json!({ "parts": names, "after": file.fingerprint, "release": file.release });
    audit(&mut tx, "maintenance", "config.take_back", &host, &detail).await?;
    tx.commit().await?;

    tracing::warn!(
        parts = names.join(", "),
        "config.taken_back: no running process had the active settings, so this process's file applies again"
    );
    Ok(())
}

/// Activates the file of a process whose settings were reverted while it was only disconnected.
///
/// Transaction: the settings commit together with the process's row.
pub(super) async fn reactivate(
    pool: &PgPool,
    process: Uuid,
    file: &FileSettings,
) -> sqlx::Result<()> {
    let mut tx = begin(pool).await?;
    crate::activate(&mut tx, file, false).await?;
    processes::end_overruling(&mut tx, process).await?;
    tx.commit().await
}
