//! Takes back the settings in force that no running process has in its file, as after the rollback of a release.
//!
//! Each source, handler and proxy and the limits are a *part*. A part is taken only by the process that would have won
//! without the one that is gone: that with the highest release, and among equals the newest file. Afterwards a running
//! process has it, so nobody takes it again.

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
use crate::{Claim, FileSettings};

/// The most parts that the log and the audit trail name.
const NAMED: usize = 20;

/// What a file can put in force by itself.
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

    /// The mark of a process that may declare this part.
    fn mark(&self) -> i64 {
        config_hash(&json!(self.name()))
    }
}

/// A part that is in force otherwise than a process's file has it, and that its roles let it declare.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Contested {
    part: Part,
    /// The mark of a process whose file has the part as it is in force.
    mark: i64,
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
            mark: config_hash(&json!(["limits", fingerprint])),
        }
    }

    pub(super) fn source(it: &StoredSource) -> Self {
        let mark = config_hash(&json!(["source", it.name, it.release, it.digest]));
        Self {
            part: Part::Source(it.name.clone()),
            mark,
        }
    }

    pub(super) fn proxy(name: &str, release: i64, guards: &Guards) -> Self {
        Self {
            part: Part::Proxy(name.to_owned()),
            mark: config_hash(&json!(["proxy", name, release, guards.without_api()])),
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
            mark: config_hash(&json!(["handler", it.name, it.release, settings])),
        }
    }
}

/// The marks of a process with this file. It has its settings whatever its roles, because it can force them.
pub(super) fn marks(file: &FileSettings) -> Vec<i64> {
    let mut marks = vec![Contested::limits(&file.fingerprint).mark];
    for it in &file.sources {
        marks.push(config_hash(&json!([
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
        marks.push(config_hash(&json!([
            "handler",
            it.name,
            file.release,
            settings
        ])));
    }
    marks.extend(
        file.proxies
            .iter()
            .map(|(name, guards)| Contested::proxy(name, file.release, guards).mark),
    );
    if file.runs(ProcessRole::Ingest) {
        marks.push(Part::Limits.mark());
        marks.extend(
            file.proxies
                .keys()
                .map(|name| Part::Proxy(name.clone()).mark()),
        );
        marks.extend(
            file.sources
                .iter()
                .map(|source| Part::Source(source.name.clone()).mark()),
        );
    }
    if file.runs(ProcessRole::Worker) {
        marks.extend(
            file.handlers
                .iter()
                .map(|handler| Part::Handler(handler.name.clone()).mark()),
        );
    }
    marks
}

/// Those of the parts that no running process has, and that are this process's to take.
pub(super) async fn abandoned(
    conn: &mut PgConnection,
    process: Uuid,
    contested: &[Contested],
) -> sqlx::Result<Vec<Contested>> {
    let (settings, names): (Vec<i64>, Vec<i64>) = contested
        .iter()
        .map(|one| (one.mark, one.part.mark()))
        .unzip();
    let mut free = processes::unclaimed(conn, process, &settings, &names).await?;
    free.sort_unstable();
    Ok(contested
        .iter()
        .filter(|one| free.binary_search(&one.mark).is_ok())
        .cloned()
        .collect())
}

/// Puts the file in force for those of these parts that are still abandoned. A lower limit is only announced, and never
/// becomes due by this.
///
/// Transaction: the settings, the gaps that they close and the audit record commit together.
pub(super) async fn take_back(
    pool: &PgPool,
    process: Uuid,
    file: &FileSettings,
    parts: &[Contested],
) -> sqlx::Result<()> {
    let mut tx = begin(pool).await?;
    registry::lock(&mut tx).await?;
    let mut contested = compare(&mut tx, file).await?.contested;
    let known: std::collections::HashSet<i64> = parts.iter().map(|one| one.mark).collect();
    contested.retain(|one| known.contains(&one.mark));
    let taken = abandoned(&mut tx, process, &contested).await?;
    if taken.is_empty() {
        return tx.rollback().await;
    }
    processes::overrule(
        &mut tx,
        &taken.iter().map(|one| one.mark).collect::<Vec<_>>(),
    )
    .await?;
    let names: Vec<String> = taken
        .iter()
        .take(NAMED)
        .map(|one| one.part.name())
        .collect();
    crate::claim(
        &mut tx,
        file,
        Claim::Back(&taken.into_iter().map(|one| one.part).collect()),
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
        "config.taken_back: no running process had the settings in force, so this process's file applies again"
    );
    Ok(())
}

/// Declares the file of a process that was taken for gone, as its start did. Transaction: together with its row.
pub(super) async fn come_back(
    pool: &PgPool,
    process: Uuid,
    file: &FileSettings,
) -> sqlx::Result<()> {
    let mut tx = begin(pool).await?;
    crate::put(&mut tx, file, false).await?;
    processes::end_overruling(&mut tx, process).await?;
    tx.commit().await
}
