//! Takes back the settings in force that no running process has in its file, as after the rollback of a release.
//!
//! Each source, handler and proxy and the limits are a *part*. A part is taken only by the process that would have won
//! without the one that is gone: that with the highest release, and among equals the newest file. Afterwards a running
//! process has it, so nobody takes it again.

use std::time::Duration;

use hookgate_config::{Guards, ProcessRole};
use hookgate_providers::{Locate, Objects, Provider, find};
use hookgate_store::database::begin;
use hookgate_store::sql::admin::audit::audit;
use hookgate_store::sql::config::configuration::{StoredHandler, StoredSource};
use hookgate_store::sql::config::{processes, registry};
use hookgate_store::sql::readings::Reading;
use hookgate_store::sql::treatments::{Aspect, Treatment};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use sqlx::{PgConnection, PgPool};
use uuid::Uuid;

use super::comparison::compare;
use super::{Claim, FileSettings};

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
        mark(&json!(self.name()))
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
            mark: mark(&json!(["limits", fingerprint])),
        }
    }

    pub(super) fn source(it: &StoredSource) -> Self {
        let mark = mark(&json!(["source", it.name, it.release, it.digest]));
        Self {
            part: Part::Source(it.name.clone()),
            mark,
        }
    }

    pub(super) fn proxy(name: &str, release: i64, guards: &Guards) -> Self {
        Self {
            part: Part::Proxy(name.to_owned()),
            mark: mark(&json!(["proxy", name, release, guards.without_api()])),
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
            mark: mark(&json!(["handler", it.name, it.release, settings])),
        }
    }
}

/// Processes of different releases compare marks, so what goes into one must stay as it is.
fn mark(value: &Value) -> i64 {
    let mut value = value.clone();
    value.sort_all_objects();
    Sha256::digest(value.to_string().as_bytes())
        .iter()
        .take(8)
        .fold(0, |mark, byte| (mark << 8) | i64::from(*byte))
}

/// The reading of each source that a process with this file receives.
pub(super) fn readings(file: &FileSettings) -> impl Iterator<Item = Reading<'_>> {
    file.providers.iter().map(|(source, it)| {
        // A provider's own rule may improve with a release of hookgate, and stays comparable then.
        let written = |places: fn(&Provider) -> &[Locate]| match find(it.name) {
            Some(built_in) if places(built_in) == places(it) => String::new(),
            _ => format!("{:?}", places(it)),
        };
        let [types, keys, versions] = [
            written(|it| it.event_type),
            written(|it| it.ordering_key),
            written(|it| it.version),
        ];
        let mark = mark(&json!(["reading", source, it.name, types, keys, versions]));
        Reading {
            mark,
            source,
            provider: it.name,
            keys,
            versions,
            has_own_key: it.objects() == Objects::OrderingKey,
        }
    })
}

/// The order that is in force for a handler. It applies from its declaration on, a moment before any process notes it.
pub(super) fn order_of(it: &StoredHandler) -> Treatment {
    let mark = mark(&json!([
        "order",
        it.name,
        it.ordering,
        it.routing.ordering_key,
        it.routing.version
    ]));
    let age = Duration::from_secs(1);
    Treatment {
        mark,
        aspect: Aspect::Order,
        name: it.name.clone(),
        setting: mark,
        script: None,
        release: it.release,
        age,
    }
}

/// The treatments that a process with this file applies, whether or not the file is in force.
pub(super) fn treatments(file: &FileSettings) -> impl Iterator<Item = Treatment> {
    let age = file.read_at.elapsed();
    let treatment =
        move |aspect: Aspect, name: &str, setting: Value, script: Option<Uuid>| Treatment {
            mark: mark(&json!([aspect.as_str(), name, setting, script])),
            aspect,
            name: name.to_owned(),
            setting: mark(&setting),
            script,
            release: file.release,
            age,
        };
    let run = file
        .handlers
        .iter()
        .filter(|it| it.kind == "forward" && file.runs(ProcessRole::Worker));
    let scripts = run.map(move |it| {
        treatment(
            Aspect::Script,
            &it.name,
            json!(file.scripts.get(&it.name)),
            it.script,
        )
    });
    let sources = readings(file).map(move |it| {
        treatment(
            Aspect::Source,
            it.source,
            json!([it.provider, it.keys, it.versions]),
            None,
        )
    });
    scripts.chain(sources)
}

/// The marks of a process with this file. It has its settings whatever its roles, because it can force them.
pub(super) fn marks(file: &FileSettings) -> Vec<i64> {
    let mut marks = vec![Contested::limits(&file.fingerprint).mark];
    for it in &file.sources {
        marks.push(mark(&json!([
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
        marks.push(mark(&json!(["handler", it.name, file.release, settings])));
    }
    marks.extend(
        file.proxies
            .iter()
            .map(|(name, guards)| Contested::proxy(name, file.release, guards).mark),
    );
    marks.extend(readings(file).map(|reading| reading.mark));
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
    super::claim(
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
    super::put(&mut tx, file, false).await?;
    processes::end_overruling(&mut tx, process).await?;
    tx.commit().await
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use hookgate_config::{Mode, Settings};

    /// Another mark would count as another reading after an upgrade, and the source's lanes would forget their versions.
    #[test]
    fn the_mark_of_a_reading_is_that_of_earlier_releases() {
        let file = "[source.shop]\nprovider = 'github'\nsecrets = [{ literal = 'a secret of some length' }]\n\
                    event_type = ['header:x-kind']\nordering_key = ['json:/id', 'form:id']\nversion = ['query:v']\n";
        let file = FileSettings::of(
            &Settings::from_toml(file, &BTreeMap::new(), Mode::Dev).unwrap(),
            Vec::new(),
        );
        assert_eq!(
            readings(&file)
                .map(|reading| reading.mark)
                .collect::<Vec<_>>(),
            [-2_955_462_979_184_583_745]
        );
    }
}
