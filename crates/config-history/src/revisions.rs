//! Builds the revisions that a process reports to the history of the configuration: one for each of its
//! settings that can keep an event from a handler. See [`hookgate_store::sql::config::history`].

use std::time::Duration;

use hookgate_config::ProcessRole;
use hookgate_providers::{Locate, Objects, Provider, find};
use hookgate_store::sql::config::configuration::StoredHandler;
use hookgate_store::sql::config::history::{
    ExtractionRule, Revision, RevisionKind, Rule, SkipRule,
};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use uuid::Uuid;

use crate::{FileSettings, stored_locations};

/// Hashes settings. Processes of different releases compare these hashes, so no input may ever change.
pub(super) fn config_hash(value: &Value) -> i64 {
    let mut value = value.clone();
    value.sort_all_objects();
    Sha256::digest(value.to_string().as_bytes())
        .iter()
        .take(8)
        .fold(0, |hash, byte| (hash << 8) | i64::from(*byte))
}

/// The revisions that a process with this file applies, whether or not the file is active.
pub(super) fn from_file(file: &FileSettings) -> Vec<Revision> {
    let mut revisions = Vec::new();

    for (source, provider) in file.providers.iter() {
        revisions.extend(from_source(file, source, provider));
    }

    for handler in &file.handlers {
        if handler.kind == "forward" && file.runs(ProcessRole::Worker) {
            let digest = json!(file.scripts.get(&handler.name));
            revisions.push(skip_rule(
                file,
                RevisionKind::Script,
                &handler.name,
                &digest,
                handler.script,
            ));
        }
    }
    revisions
}

/// A source's extraction rule, and its key and version as a skip rule.
fn from_source(file: &FileSettings, source: &str, provider: &Provider) -> [Revision; 2] {
    let built_in = find(provider.name);
    let types = encode_override(provider.event_type, built_in.map(|it| it.event_type));
    let keys = encode_override(provider.ordering_key, built_in.map(|it| it.ordering_key));
    let versions = encode_override(provider.version, built_in.map(|it| it.version));

    let ordering = json!([provider.name, keys, versions]);
    let extraction = Revision {
        config_hash: config_hash(&json!([
            "reading",
            source,
            provider.name,
            types,
            keys,
            versions
        ])),
        kind: RevisionKind::Extraction,
        name: source.to_owned(),
        rule: Rule::Extraction(ExtractionRule {
            provider: provider.name,
            keys,
            versions,
            has_own_key: provider.objects() == Objects::OrderingKey,
        }),
        age: file.read_at.elapsed(),
    };

    [
        extraction,
        skip_rule(file, RevisionKind::Source, source, &ordering, None),
    ]
}

/// A provider's default is stored as an empty text, so that a release of hookgate can improve it.
fn encode_override(locations: &[Locate], default: Option<&[Locate]>) -> String {
    if default == Some(locations) {
        String::new()
    } else {
        stored_locations::encode_list(locations)
    }
}

fn skip_rule(
    file: &FileSettings,
    kind: RevisionKind,
    name: &str,
    settings: &Value,
    script: Option<Uuid>,
) -> Revision {
    Revision {
        config_hash: config_hash(&json!([kind.as_str(), name, settings, script])),
        kind,
        name: name.to_owned(),
        rule: Rule::Skip(SkipRule {
            rule_hash: config_hash(settings),
            script,
            release: file.release,
        }),
        age: file.read_at.elapsed(),
    }
}

/// A handler's order. All processes apply the one in the database, whatever their files say.
pub(super) fn active_order(handler: &StoredHandler) -> Revision {
    let hash = config_hash(&json!([
        "order",
        handler.name,
        handler.ordering,
        handler.routing.ordering_key,
        handler.routing.version
    ]));

    Revision {
        config_hash: hash,
        kind: RevisionKind::Order,
        name: handler.name.clone(),
        rule: Rule::Skip(SkipRule {
            rule_hash: hash,
            script: None,
            release: handler.release,
        }),
        // It became active a moment before any process could report it.
        age: Duration::from_secs(1),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use hookgate_config::{Mode, Settings};

    /// Another hash would count as another rule after an upgrade, and the source's lanes would forget their versions.
    #[test]
    fn the_hash_of_an_extraction_rule_is_that_of_earlier_releases() {
        let file = "[source.shop]\nprovider = 'github'\nsecrets = [{ literal = 'a secret of some length' }]\n\
                    event_type = ['header:x-kind']\nordering_key = ['json:/id', 'form:id']\nversion = ['query:v']\n";
        let file = FileSettings::new(
            &Settings::from_toml(file, &BTreeMap::new(), Mode::Dev).unwrap(),
            Vec::new(),
        );
        assert_eq!(
            from_file(&file)
                .iter()
                .filter(|revision| revision.kind == RevisionKind::Extraction)
                .map(|revision| revision.config_hash)
                .collect::<Vec<_>>(),
            [-2_955_462_979_184_583_745]
        );
    }
}
