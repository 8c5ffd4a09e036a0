//! Adds hints about common mistakes to the messages of the configuration loader.
//!
//! [`Layers::with_suggested_fix`] says what to write instead of a rejected value, such as a number in
//! quotes. [`Layers::typos`] finds values that are valid but probably not intended, such as a `${NAME}`
//! that nothing expands. No message quotes a value, because it may be a secret.

use std::collections::{BTreeMap, BTreeSet};

use toml::Spanned;
use toml::de::DeValue;

use super::{LayerOrigin, Layers};
use crate::Settings;
use crate::declare::OptionSpec;
use crate::encoding::{JOINERS, hidden};
use crate::secret::{UNEXPANDED, has_reference};

/// Something that is probably a typo.
#[derive(Debug)]
pub(crate) struct Typo {
    /// The option's full key, such as `forward.billing.to`.
    option: String,
    pub(crate) sentence: String,
}

impl Typo {
    /// Whether this may be the cause of an error that does not name a cause of this kind itself.
    pub(crate) fn explains(&self, error: &str) -> bool {
        error.contains(&format!("`{}", self.option)) && !error.contains(UNEXPANDED)
    }
}

type Visit<'v, 'l, 't> = &'v mut dyn FnMut(&[&'l str], &'l Spanned<DeValue<'t>>);

/// Visits a value and all inside it. In the path, a table in a list is called by its `name`.
fn walk<'l, 't>(
    path: &mut Vec<&'l str>,
    value: &'l Spanned<DeValue<'t>>,
    visit: Visit<'_, 'l, 't>,
) {
    visit(path, value);
    let mut enter = |key: Option<&'l str>, inner| {
        let depth = path.len();
        path.extend(key);
        walk(path, inner, visit);
        path.truncate(depth);
    };
    match value.get_ref() {
        DeValue::Table(table) => table
            .iter()
            .for_each(|(key, inner)| enter(Some(key.get_ref()), inner)),
        DeValue::Array(list) => {
            list.iter().for_each(|inner| {
                enter(
                    inner
                        .get_ref()
                        .get("name")
                        .and_then(|it| it.get_ref().as_str()),
                    inner,
                )
            });
        }
        _ => {}
    }
}

/// The innermost declared option on a path, and the length of its own path.
fn declared(path: &[&str]) -> Option<(OptionSpec, usize)> {
    let mut options = Settings::declared();
    let mut found = None;
    let mut is_name = false;
    for (index, key) in path.iter().enumerate() {
        if std::mem::take(&mut is_name) {
            continue;
        }
        let Some(option) = options.iter().copied().find(|option| option.name == *key) else {
            break;
        };
        options = (option.options)();
        is_name = !options.is_empty()
            && (option.is_list || index == 0 && matches!(option.name, "source" | "proxy"));
        found = Some((option, index + 1));
    }
    found
}

fn variable_for(path: &[&str]) -> String {
    format!(
        "HOOKGATE__{}",
        path.join("__").to_ascii_uppercase().replace('-', "_")
    )
}

/// The variables for the options of the sections, by their names with single underscores.
fn variables() -> BTreeMap<String, String> {
    let of_section = |section: OptionSpec| {
        (section.options)()
            .into_iter()
            .map(move |option| variable_for(&[section.name, option.name]))
    };
    Settings::declared_sections()
        .into_iter()
        .flat_map(of_section)
        .map(|name| (name.replace("__", "_"), name))
        .collect()
}

/// What is odd about a string, as the end of a sentence that begins with its option.
fn describe_odd_string(path: &[&str], text: &str, in_file: bool) -> Option<String> {
    if let Some(name) = text
        .chars()
        .filter(|c| !JOINERS.contains(c))
        .find_map(hidden)
    {
        return Some(format!(
            "has {name}, which often comes with copied text: delete it"
        ));
    }
    if !has_reference(text) {
        return None;
    }
    let (option, length) = declared(path)?;
    let instead = match path.last() {
        Some(&"env") => "write only the name".to_owned(),
        Some(&"file") => "write the whole path".to_owned(),
        // A shell among the arguments does replace it. `check::kinds` looks at the whole list.
        _ if option.name == "command" => return None,
        _ if !in_file || option.name.starts_with("command_") => "write the value itself".to_owned(),
        _ if option.kind.contains("secret") || option.name == "headers" => {
            "put the whole value in a variable, and write { env = \"NAME\" } in place of the string"
                .to_owned()
        }
        _ => format!(
            "write the value itself, or set {}",
            variable_for(&path[..length])
        ),
    };
    Some(format!(
        "has a ${{NAME}} or $NAME, which hookgate does not replace: {instead}"
    ))
}

impl<'t> Layers<'t> {
    fn walk<'l>(&'l self, visit: Visit<'_, 'l, 't>) {
        self.table
            .iter()
            .for_each(|(key, value)| walk(&mut vec![key.get_ref()], value, visit));
    }

    fn is_in_file(&self, at: usize) -> bool {
        self.piece(at)
            .is_some_and(|piece| matches!(piece.origin, LayerOrigin::File(_)))
    }

    /// Finds odd strings, and variables that look like an override but are none.
    pub(super) fn typos(&self, env: &BTreeMap<String, String>) -> Vec<Typo> {
        let (mut typos, mut seen, mut referred) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
        self.walk(&mut |path, value| {
            let (Some(text), at) = (value.get_ref().as_str(), value.span().start) else {
                return;
            };
            if path.last() == Some(&"env") {
                referred.insert(text);
            }
            // An inherited value is in the table several times.
            if let Some(description) = describe_odd_string(path, text, self.is_in_file(at))
                && seen.insert(at)
            {
                let option =
                    path[..declared(path).map_or(path.len(), |(_, length)| length)].join(".");
                let sentence = self
                    .error_at(at, format!("`{}` {description}", path.join(".")))
                    .to_string();
                typos.push(Typo { option, sentence });
            }
        });
        for (single, meant) in variables() {
            // `unused_database` speaks of the URL.
            if env.contains_key(&single)
                && !referred.contains(single.as_str())
                && single != "HOOKGATE_DATABASE_URL"
            {
                let sentence = format!(
                    "{single} is set, but hookgate does not read it; did you mean {meant}?"
                );
                typos.push(Typo {
                    option: single,
                    sentence,
                });
            }
        }
        typos
    }

    /// Completes the `sentence` about the key or value at the offset `at`. `message` is in serde's words.
    pub(super) fn with_suggested_fix(&self, sentence: String, message: &str, at: usize) -> String {
        if message.starts_with("unknown field") {
            let Some(LayerOrigin::Variable(name)) = self.piece(at).map(|piece| &piece.origin)
            else {
                return sentence;
            };
            let meant = variables().remove(&name.replace("__", "_"));
            return meant.map_or(sentence, |meant| {
                format!("two underscores separate the parts: write {meant}")
            });
        }
        // A section, its list and a variable's value can begin at the same offset.
        let found = message.strip_prefix("invalid type: ").unwrap_or_default();
        let is_meant = |value: &DeValue<'_>| match value {
            DeValue::Array(_) => found.starts_with("sequence"),
            DeValue::Table(_) => found.starts_with("table") || found.starts_with("map"),
            _ => !message.starts_with("missing field"),
        };
        let mut completed = None;
        self.walk(&mut |path, value| {
            if completed.is_none() && value.span().start == at && is_meant(value.get_ref()) {
                let in_file = self.is_in_file(at);
                completed = match value
                    .get_ref()
                    .as_str()
                    .and_then(|text| describe_odd_string(path, text, in_file))
                {
                    Some(description) => Some(format!("`{}` {description}", path.join("."))),
                    None => suggest_fix(path, value.get_ref(), message, in_file)
                        .map(|it| format!("{sentence}: {it}")),
                };
            }
        });
        completed.unwrap_or(sentence)
    }
}

/// What to write instead of a value of the wrong form.
fn suggest_fix(path: &[&str], value: &DeValue<'_>, message: &str, in_file: bool) -> Option<String> {
    let (option, length) = declared(path)?;
    let name = option.name;
    let wants_list = message.ends_with("expected a sequence");
    let is_wrong_type = message.starts_with("invalid type");
    if !(option.options)().is_empty() && is_wrong_type && path.len() <= 2 {
        return Some(match path {
            ["proxy", ..] => {
                "begin each proxy with [proxy.NAME], as in [proxy.payments]".to_owned()
            }
            ["source", ..] => {
                "begin each source with [source.NAME], as in [source.stripe]".to_owned()
            }
            _ if option.is_list => format!(
                "begin each with [[{}]], and give it a `name`",
                path[..length].join(".")
            ),
            _ => format!("begin the section with [{}]", path[..length].join(".")),
        });
    }
    let quoted = value
        .as_str()
        .and_then(|text| DeValue::parse(text.trim()).ok());
    let is_number = matches!(option.kind, "integer" | "number");
    let fix = match (value, quoted.as_ref().map(Spanned::get_ref)) {
        (DeValue::String(text), _) if text.is_empty() && is_wrong_type => {
            "it is empty; give it a value, or remove it"
        }
        _ if option.kind == "secret" && wants_list => {
            return Some(format!("write {name} = [{{ env = \"NAME\" }}]"));
        }
        _ if name == "retry" && wants_list => {
            "`retry` lists delays, as in [\"5s\", \"1m\"]; for a number of tries, write `attempts`, as in attempts = 5"
        }
        (_, Some(DeValue::Boolean(_) | DeValue::Integer(_) | DeValue::Float(_)))
            if is_wrong_type
                && (is_number || message.ends_with("a boolean") || length < path.len()) =>
        {
            "remove the quotes"
        }
        _ if message.ends_with("expected a boolean") => "write true or false",
        (DeValue::String(_), _) if wants_list => "write [\"a\"] or [\"a\", \"b\"]",
        (DeValue::Array(_), _) => "write one value, without [ ]",
        (DeValue::Integer(_), _) if option.kind == "integer" && !is_wrong_type => {
            "it is negative or too large"
        }
        (DeValue::String(_), _) if option.kind == "address" => {
            "use an IP address, not a host name (127.0.0.1 for this machine, 0.0.0.0 for all)"
        }
        (DeValue::Integer(_) | DeValue::Float(_) | DeValue::Boolean(_), _)
            if message.ends_with("a string") =>
        {
            if in_file {
                "put it in quotes"
            } else {
                "put double quotes inside the variable's value"
            }
        }
        _ => return None,
    };
    Some(fix.to_owned())
}
