//! Compares the running configuration with a newly loaded one, to find what a reload changes and what needs a restart.

use std::collections::{BTreeMap, BTreeSet};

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
}

impl Settings {
    /// Compares this configuration with `next`. Fails if any changed setting needs a restart. The error names each such
    /// setting.
    pub fn changes_to(&self, next: &Self) -> Result<Changes, ConfigError> {
        let mut changes = Changes::default();
        let sources = |it: &Self| {
            it.sources
                .values()
                .map(|source| snapshot(&source.name, source))
                .collect()
        };
        changes.sources = changes.compare("source", &sources(self), &sources(next));
        let forwards = |it: &Self| {
            it.forwards
                .iter()
                .map(|forward| snapshot(&forward.name, forward))
                .collect()
        };
        changes.forwards = changes.compare("forward", &forwards(self), &forwards(next));
        let pulls = |it: &Self| {
            it.pulls
                .iter()
                .map(|pull| snapshot(&pull.name, pull))
                .collect()
        };
        let pulls = changes.compare("pull", &pulls(self), &pulls(next));
        changes.forwards.extend(pulls);
        let tools = |it: &Self| {
            it.tools
                .iter()
                .map(|tool| snapshot(&tool.name, tool))
                .collect()
        };
        changes.compare("tool", &tools(self), &tools(next));
        let tokens = |it: &Self| {
            it.operator
                .tokens
                .iter()
                .map(|token| snapshot(&token.name, token))
                .collect()
        };
        changes.compare("operator.token", &tokens(self), &tokens(next));

        let proxies = |it: &Self| {
            it.proxies
                .iter()
                .map(|(name, proxy)| snapshot(name, proxy))
                .collect()
        };
        changes.compare("proxy", &proxies(self), &proxies(next));

        let mut needing_restart = BTreeSet::new();
        for name in self.proxies.keys().chain(next.proxies.keys()) {
            let [was, now] = [self, next].map(|it| it.proxies.get(name).map(json));
            match was.zip(now) {
                Some((was, now)) => {
                    let fixed = crate::proxy::NEED_RESTART
                        .into_iter()
                        .filter(|option| was[*option] != now[*option]);
                    needing_restart.extend(fixed.map(|option| format!("proxy.{name}.{option}")));
                }
                None => needing_restart.extend([format!("proxy.{name}")]),
            }
        }
        let before = self.sections_json();
        let after = next.sections_json();
        for ((section, was), (_, now)) in self.sections().zip(next.sections()) {
            let name = section.name;
            let mut keys = parts(
                &(before[name].clone(), was.secret_values()),
                &(after[name].clone(), now.secret_values()),
            );
            let reloads = |key: &String| {
                (section.options)()
                    .iter()
                    .any(|option| option.name == key && option.reload)
            };
            needing_restart.extend(
                keys.iter()
                    .filter(|key| !reloads(key))
                    .map(|key| format!("{name}.{key}")),
            );
            // Tokens have their own lines, and so have the handlers that inherit from `handler_defaults`.
            keys.retain(|key| {
                name != "handler_defaults" && (name, key.as_str()) != ("operator", "token")
            });
            if keys.is_empty() {
                continue;
            }
            let is_kept = name == "outbound"
                && (next.traces.otlp.is_some() || next.buckets().next().is_some());
            let rest = if is_kept {
                " (buckets and traces keep the earlier list until a restart)"
            } else {
                ""
            };
            changes
                .lines
                .push(format!("~ {name}: {}{rest}", keys.join(", ")));
            match name {
                "server" => changes
                    .sources
                    .extend(next.sources.keys().map(ToString::to_string)),
                "outbound" => changes
                    .forwards
                    .extend(next.forwards.iter().map(|forward| forward.name.to_string())),
                _ => {}
            }
        }
        let refused = |option| {
            format!("`{option}` changed, which needs a restart: undo that to reload the rest")
        };
        Errors(needing_restart.into_iter().map(refused).collect()).none_or(changes)
    }
}

/// A part of the configuration, ready to compare: its JSON without secrets, and its secret values by setting name.
type Snapshot = (Value, SecretValues);

fn snapshot(name: &Name, settings: &(impl Group + Serialize)) -> (String, Snapshot) {
    (name.to_string(), (json(settings), settings.secret_values()))
}

impl Changes {
    /// Adds a line for each added, removed or changed entry. Returns the names of the added and changed entries.
    fn compare(
        &mut self,
        kind: &str,
        before: &BTreeMap<String, Snapshot>,
        after: &BTreeMap<String, Snapshot>,
    ) -> BTreeSet<String> {
        let gone = before.keys().filter(|name| !after.contains_key(*name));
        self.lines
            .extend(gone.map(|name| format!("- {kind} {name}")));
        let mut changed = BTreeSet::new();
        for (name, now) in after {
            let line = match before.get(name) {
                None => format!("+ {kind} {name}"),
                Some(was) if was == now => continue,
                Some(was) => format!("~ {kind} {name}: {}", parts(was, now).join(", ")),
            };
            self.lines.push(line);
            changed.insert(name.clone());
        }
        changed
    }
}

/// Lists the settings that differ. For a source's secrets, lists how many were added and removed instead.
fn parts((shown, hidden): &Snapshot, (shown_now, hidden_now): &Snapshot) -> Vec<String> {
    let keys: BTreeSet<&str> = hidden.keys().chain(hidden_now.keys()).copied().collect();
    let mut parts: Vec<String> = keys
        .into_iter()
        .filter(|key| hidden.get(key) != hidden_now.get(key))
        .map(str::to_owned)
        .collect();
    parts.extend(
        differing(shown, shown_now)
            .into_iter()
            .filter(|key| !parts.contains(key))
            .collect::<Vec<_>>(),
    );
    if let Some(place) = parts.iter().position(|key| key == SECRETS) {
        let secrets = |hidden: &SecretValues| hidden.get(SECRETS).cloned().unwrap_or_default();
        let (was, now) = (secrets(hidden), secrets(hidden_now));
        let beyond = |these: &[Vec<u8>], those: &[Vec<u8>]| {
            these
                .iter()
                .filter(|secret| !those.contains(secret))
                .count()
        };
        let counted = [(beyond(&now, &was), "new"), (beyond(&was, &now), "gone")]
            .into_iter()
            .filter(|(count, _)| *count > 0);
        let counted: Vec<String> = counted
            .map(|(count, how)| format!("{count} secret{} {how}", if count > 1 { "s" } else { "" }))
            .collect();
        // Replace the setting's name with the counts of added and removed secrets. If the secrets were only reordered
        // or renamed, there are no counts, so keep the name.
        if !counted.is_empty() {
            parts.splice(place..=place, counted);
        }
    }
    parts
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
    fn each_change_is_one_line_without_values() {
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
    fn what_is_built_from_a_changed_section_is_built_anew() {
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
    fn what_needs_a_restart_is_refused_by_name_all_at_once() {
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
    fn a_change_of_allow_says_what_it_does_not_reach() {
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
    fn a_password_of_the_same_length_is_another_database_url() {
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
}
