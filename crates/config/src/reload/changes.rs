//! Compares the running configuration with a newly loaded one, to find what a reload changes and what needs a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;
use serde_json::Value;

use crate::declare::{Group, SecretValues};
use crate::error::Errors;
use crate::print::json;
use crate::{ConfigError, Name, Settings};

/// The name of the setting that lists a source's secrets.
const SECRETS: &str = "secrets";

/// The changes that a reload makes.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// A line for each change, such as `+ forward mail` or `~ source stripe: rate`. The lines name settings but never
    /// show their values.
    pub lines: Vec<String>,
    /// The names of the sources that are new or affected by a changed setting.
    pub sources: BTreeSet<String>,
    /// The names of the forwards and pull handlers that are new or affected by a changed setting.
    pub forwards: BTreeSet<String>,
    /// The kind and name of each entry that the new configuration lacks.
    pub removed: Vec<(EntryKind, String)>,
}

/// The parts of a configuration that have names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntryKind {
    Source,
    Forward,
    Pull,
    Tool,
    Token,
    Proxy,
}

impl fmt::Display for EntryKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Source => "source",
            Self::Forward => "forward",
            Self::Pull => "pull",
            Self::Tool => "tool",
            Self::Token => "operator.token",
            Self::Proxy => "proxy",
        })
    }
}

impl Settings {
    /// Compares this configuration with `next`. Fails if any changed setting needs a restart. The error names each such
    /// setting.
    pub fn changes_to(&self, next: &Self) -> Result<Changes, ConfigError> {
        let mut changes = Changes::default();
        let before = Entries::new(self);
        let after = Entries::new(next);

        changes.sources = changes.compare(EntryKind::Source, &before.sources, &after.sources);
        changes.forwards = changes.compare(EntryKind::Forward, &before.forwards, &after.forwards);
        let pulls = changes.compare(EntryKind::Pull, &before.pulls, &after.pulls);
        changes.forwards.extend(pulls);

        // A state table depends on the `api` of its sources.
        for forward in next.forwards.iter().filter(|it| it.is_state_table()) {
            if changes
                .sources
                .iter()
                .any(|name| forward.from.matches(name))
            {
                changes.forwards.insert(forward.name.to_string());
            }
        }

        changes.compare(EntryKind::Tool, &before.tools, &after.tools);
        changes.compare(EntryKind::Token, &before.tokens, &after.tokens);
        changes.compare(EntryKind::Proxy, &before.proxies, &after.proxies);

        let mut needing_restart = self.proxy_changes_needing_restart(next);
        needing_restart.extend(changes.compare_sections(self, next));

        let errors = needing_restart.into_iter().map(|option| {
            format!("`{option}` changed, which needs a restart: undo that to reload the rest")
        });
        Errors(errors.collect()).none_or(changes)
    }

    /// A reload can't add or remove a proxy, or change some of its options.
    fn proxy_changes_needing_restart(&self, next: &Self) -> BTreeSet<String> {
        let mut options = BTreeSet::new();
        for name in self.proxies.keys().chain(next.proxies.keys()) {
            let before = self.proxies.get(name).map(json);
            let after = next.proxies.get(name).map(json);
            let (Some(before), Some(after)) = (before, after) else {
                options.insert(format!("proxy.{name}"));
                continue;
            };

            for option in crate::proxy::NEED_RESTART {
                if before[option] != after[option] {
                    options.insert(format!("proxy.{name}.{option}"));
                }
            }
        }
        options
    }
}

/// A part of the configuration, ready to compare.
#[derive(PartialEq)]
struct Snapshot {
    /// The options, with secrets hidden.
    options: Value,
    secrets: SecretValues,
}

/// Snapshots of all parts of a configuration that have names.
struct Entries {
    sources: BTreeMap<String, Snapshot>,
    forwards: BTreeMap<String, Snapshot>,
    pulls: BTreeMap<String, Snapshot>,
    tools: BTreeMap<String, Snapshot>,
    tokens: BTreeMap<String, Snapshot>,
    proxies: BTreeMap<String, Snapshot>,
}

impl Entries {
    fn new(settings: &Settings) -> Self {
        Self {
            sources: snapshots(settings.sources.values().map(|it| (&it.name, it))),
            forwards: snapshots(settings.forwards.iter().map(|it| (&it.name, it))),
            pulls: snapshots(settings.pulls.iter().map(|it| (&it.name, it))),
            tools: snapshots(settings.tools.iter().map(|it| (&it.name, it))),
            tokens: snapshots(settings.operator.tokens.iter().map(|it| (&it.name, it))),
            proxies: snapshots(settings.proxies.iter()),
        }
    }
}

fn snapshots<'a, G: Group + Serialize + 'a>(
    entries: impl Iterator<Item = (&'a Name, &'a G)>,
) -> BTreeMap<String, Snapshot> {
    let mut all = BTreeMap::new();
    for (name, settings) in entries {
        let snapshot = Snapshot {
            options: json(settings),
            secrets: settings.secret_values(),
        };
        all.insert(name.to_string(), snapshot);
    }
    all
}

impl Changes {
    /// Adds a line for each changed section, such as `[server]`. Returns the changed options that need a restart.
    fn compare_sections(&mut self, current: &Settings, next: &Settings) -> Vec<String> {
        let current_json = current.sections_json();
        let next_json = next.sections_json();
        let mut needing_restart = Vec::new();

        for ((section, was), (_, now)) in current.sections().zip(next.sections()) {
            let name = section.name;
            let before = Snapshot {
                options: current_json[name].clone(),
                secrets: was.secret_values(),
            };
            let after = Snapshot {
                options: next_json[name].clone(),
                secrets: now.secret_values(),
            };
            let keys = changed_options(&before, &after);

            let specs = (section.options)();
            for key in &keys {
                if !specs.iter().any(|spec| spec.name == key && spec.reload) {
                    needing_restart.push(format!("{name}.{key}"));
                }
            }
            self.add_section(name, keys, next);
        }
        needing_restart
    }

    /// Reports the changed `keys` of a section, and the sources or forwards that they affect.
    fn add_section(&mut self, name: &str, mut keys: Vec<String>, next: &Settings) {
        // Tokens have their own lines, and so have the handlers that inherit from `handler_defaults`.
        keys.retain(|key| (name, key.as_str()) != ("operator", "token"));
        if keys.is_empty() || name == "handler_defaults" {
            return;
        }

        let mut line = format!("~ {name}: {}", keys.join(", "));
        if name == "outbound" && (next.traces.otlp.is_some() || next.buckets().next().is_some()) {
            line.push_str(" (buckets and traces keep the earlier list until a restart)");
        }
        self.lines.push(line);

        match name {
            "server" => self
                .sources
                .extend(next.sources.keys().map(ToString::to_string)),
            "outbound" => self
                .forwards
                .extend(next.forwards.iter().map(|forward| forward.name.to_string())),
            _ => {}
        }
    }

    /// Adds a line for each added, removed or changed entry. Returns the names of the added and changed entries.
    fn compare(
        &mut self,
        kind: EntryKind,
        before: &BTreeMap<String, Snapshot>,
        after: &BTreeMap<String, Snapshot>,
    ) -> BTreeSet<String> {
        for name in before.keys() {
            if !after.contains_key(name) {
                self.lines.push(format!("- {kind} {name}"));
                self.removed.push((kind, name.clone()));
            }
        }

        let mut changed = BTreeSet::new();
        for (name, now) in after {
            let line = match before.get(name) {
                None => format!("+ {kind} {name}"),
                Some(was) if was == now => continue,
                Some(was) => format!("~ {kind} {name}: {}", changed_options(was, now).join(", ")),
            };
            self.lines.push(line);
            changed.insert(name.clone());
        }
        changed
    }
}

/// Lists the settings that differ. For a source's secrets, lists how many were added and removed instead.
fn changed_options(before: &Snapshot, after: &Snapshot) -> Vec<String> {
    let secret_keys: BTreeSet<&str> = before
        .secrets
        .keys()
        .chain(after.secrets.keys())
        .copied()
        .collect();
    let mut changed: Vec<String> = secret_keys
        .into_iter()
        .filter(|key| before.secrets.get(key) != after.secrets.get(key))
        .map(str::to_owned)
        .collect();

    for key in differing(&before.options, &after.options) {
        if !changed.contains(&key) {
            changed.push(key);
        }
    }

    if let Some(index) = changed.iter().position(|key| key == SECRETS) {
        let added = describe_extra_secrets(after, before, "new");
        let removed = describe_extra_secrets(before, after, "gone");
        // If the secrets were only reordered or renamed, keep the option's name.
        if added.is_some() || removed.is_some() {
            changed.splice(index..=index, added.into_iter().chain(removed));
        }
    }
    changed
}

/// Counts the secrets that `source` has and `other` lacks, as in "2 secrets new".
fn describe_extra_secrets(source: &Snapshot, other: &Snapshot, label: &str) -> Option<String> {
    let known = other.secrets.get(SECRETS).cloned().unwrap_or_default();
    let secrets = source.secrets.get(SECRETS)?;

    match secrets
        .iter()
        .filter(|secret| !known.contains(secret))
        .count()
    {
        0 => None,
        1 => Some(format!("1 secret {label}")),
        count => Some(format!("{count} secrets {label}")),
    }
}

/// Returns the keys whose values differ between two JSON objects.
fn differing(before: &Value, after: &Value) -> Vec<String> {
    let keys = |value: &Value| {
        value
            .as_object()
            .into_iter()
            .flat_map(|table| table.keys().cloned())
            .collect::<Vec<_>>()
    };
    let all: BTreeSet<String> = keys(before).into_iter().chain(keys(after)).collect();
    all.into_iter()
        .filter(|key| before.get(key) != after.get(key))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Mode;

    const BEFORE: &str = "\
[source.shop]\nprovider = 'stripe'\nsecrets = ['first-secret', 'other-secret']\n\
[source.code]\nprovider = 'github'\nsecrets = ['s3']\n\
[[forward]]\nname = 'app'\nfrom = 'shop'\nto = 'http://127.0.0.1:3000/'\nsign = 'none'\nauth = { bearer = 'token-one' }\n\
[[operator.token]]\nname = 'me'\nrole = 'read'\nsecret = 'sixteen-bytes-or-more'\n";

    fn compared(after: &str) -> Result<Changes, String> {
        let load = |text: &str| {
            Settings::from_toml(text, &BTreeMap::new(), Mode::Dev)
                .unwrap_or_else(|error| panic!("{error}"))
        };
        load(BEFORE)
            .changes_to(&load(after))
            .map_err(|refused| refused.to_string())
    }

    fn replaced(table: &[(&str, &str)]) -> Result<Changes, String> {
        let after = table.iter().fold(BEFORE.to_owned(), |text, (was, now)| {
            assert!(text.contains(was), "{was}");
            text.replace(was, now)
        });
        compared(&after)
    }

    #[test]
    fn reload_summary_has_one_line_per_change_without_values() {
        type Edits = &'static [(&'static str, &'static str)];
        let table: [(Edits, &[&str]); 11] = [
            (&[], &[]),
            (
                &[("'first-secret', ", "")],
                &["~ source shop: 1 secret gone"],
            ),
            (
                &[("first-secret", "third-secret")],
                &["~ source shop: 1 secret new, 1 secret gone"],
            ),
            (
                &[(
                    "'first-secret', 'other-secret'",
                    "'other-secret', 'first-secret'",
                )],
                &["~ source shop: secrets"],
            ),
            (
                &[("[source.code]", "rate = '5/s'\nweight = 2\n[source.code]")],
                &["~ source shop: rate, weight"],
            ),
            (
                &[("source.code", "source.git")],
                &["- source code", "+ source git"],
            ),
            (
                &[("token-one", "token-two"), ("/'\n", "/x'\n")],
                &["~ forward app: auth, to"],
            ),
            (
                &[("name = 'app'", "name = 'mail'")],
                &["- forward app", "+ forward mail"],
            ),
            (
                &[
                    ("sixteen-bytes-or-more", "another-sixteen-bytes"),
                    ("'read'", "'operate'"),
                ],
                &["~ operator.token me: secret, role"],
            ),
            (
                &[("[source.shop]", "[breaker]\nfailures = 3\n[source.shop]")],
                &["~ breaker: failures"],
            ),
            (
                &[("[source.shop]", "[retention]\nshort = '3d'\n[source.shop]")],
                &["~ retention: short"],
            ),
        ];
        for (change, lines) in table {
            assert_eq!(
                replaced(change).expect("can be applied").lines,
                lines,
                "{change:?}"
            );
        }
    }

    #[test]
    fn changing_a_shared_section_rebuilds_dependent_sources_and_forwards() {
        let server =
            replaced(&[("[source.shop]", "[server]\nmax_body = '1MB'\n[source.shop]")]).unwrap();
        assert_eq!(
            server.sources,
            ["code".to_owned(), "shop".to_owned()].into()
        );
        let outbound = replaced(&[(
            "[source.shop]",
            "[outbound]\nallow = ['10.0.0.0/8']\n[source.shop]",
        )])
        .unwrap();
        assert_eq!(
            (outbound.sources.len(), outbound.forwards),
            (0, ["app".to_owned()].into())
        );
    }

    #[test]
    fn reload_error_lists_every_option_that_needs_a_restart() {
        let more = "[server]\ningest = '127.0.0.1:1'\nmax_body = '1MB'\n[database]\nurl = 'postgres://a:b@h/d'\n\
                    [worker]\nlease = '40s'\n[source.shop]";
        let refused = replaced(&[("[source.shop]", more)]).unwrap_err();
        let names: Vec<&str> = refused
            .lines()
            .filter_map(|line| line.split('`').nth(1))
            .collect();
        assert_eq!(
            names,
            ["database.url", "server.ingest", "worker.lease"],
            "{refused}"
        );
    }

    #[test]
    fn buckets_and_their_variables_need_a_restart_but_unused_variables_do_not() {
        let load = |text: &str, secret: &str| {
            let env = [("AWS_SECRET_ACCESS_KEY".to_owned(), secret.to_owned())].into();
            Settings::from_toml(text, &env, Mode::Dev).unwrap()
        };
        let refused = |was: Settings, now: Settings| was.changes_to(&now).unwrap_err().to_string();
        assert_eq!(
            load("", "one").changes_to(&load("", "two")).unwrap(),
            Changes::default()
        );
        assert!(
            refused(load("", ""), load("intake.log = 's3'", ""))
                .starts_with("`intake.log` changed")
        );
        let archive = "archive.url = 's3://hooks'";
        assert!(
            refused(load(archive, "one"), load(archive, "two"))
                .contains("AWS_SECRET_ACCESS_KEY` changed")
        );
    }

    #[test]
    fn reload_of_outbound_allow_notes_that_the_archive_needs_a_restart() {
        let load = |allow: &str| {
            let text = format!("archive.url = 's3://hooks'\noutbound.allow = [{allow}]");
            Settings::from_toml(&text, &BTreeMap::new(), Mode::Dev).unwrap()
        };
        assert!(
            load("").changes_to(&load("'10.0.0.0/8'")).unwrap().lines[0]
                .ends_with("until a restart)")
        );
    }

    #[test]
    fn a_corrected_aws_profile_changes_its_forward() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let load = |program: &str| {
            std::fs::write(&file, format!("[default]\ncredential_process = {program}")).unwrap();
            let env = [(
                "AWS_CONFIG_FILE".to_owned(),
                file.path().display().to_string(),
            )]
            .into();
            let text = "[source.chat]\nprovider = 'telegram'\nsecrets = ['theirs']\n\
                [[forward]]\nname = 'queue'\nfrom = 'chat'\nto = 'arn:aws:sqs:eu-west-1:111122223333:hooks'";
            Settings::from_toml(text, &env, Mode::Dev).unwrap()
        };
        assert_eq!(
            load("wrong").changes_to(&load("right")).unwrap().lines,
            ["~ forward queue: aws"]
        );
    }

    #[test]
    fn changed_database_password_of_the_same_length_needs_a_restart() {
        let load = |password: &str| {
            let text = format!("[database]\nurl = 'postgres://a:{password}@h/d'\n");
            Settings::from_toml(&text, &BTreeMap::new(), Mode::Dev).unwrap()
        };
        let refused = load("one")
            .changes_to(&load("two"))
            .unwrap_err()
            .to_string();
        assert_eq!(refused.matches("`database.url`").count(), 1, "{refused}");
        assert!(!refused.contains("two"), "{refused}");
    }

    #[test]
    fn a_renamed_entry_is_removed_under_its_old_name() {
        let changes = replaced(&[("name = 'app'", "name = 'mail'")]).unwrap();
        assert_eq!(changes.removed, [(EntryKind::Forward, "app".to_owned())]);
    }
}
