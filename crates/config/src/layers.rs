//! Merges layers of settings and remembers where each value was written.
//!
//! The layers are treated as pieces of one long text, and each value keeps its offset in that text. An error found
//! after merging (an unknown key, a bad duration, a missing field) can therefore be traced to a file and line, or to an
//! environment variable.

mod commands;
mod syntax;
mod typos;
mod written;

use std::borrow::Cow;
use std::ops::Range;

use toml::Spanned;
use toml::de::{DeArray, DeTable, DeValue};

use super::error::ConfigError;
use super::parse_errors;
use crate::declare::Entry;
use crate::forward::state_table::OWN_DEFAULTS;
pub(super) use written::Written;

#[derive(Default)]
pub(super) struct Layers<'t> {
    pieces: Vec<Piece<'t>>,
    table: DeTable<'t>,
}

struct Piece<'t> {
    origin: LayerOrigin,
    start: usize,
    text: &'t str,
}

enum LayerOrigin {
    Default,
    File(String),
    Variable(String),
}

impl<'t> Layers<'t> {
    /// Merges the settings of a file over the existing ones. Tables merge; every other value replaces the old one.
    pub(super) fn add_file(&mut self, file: &str, text: &'t str) -> Result<(), ConfigError> {
        let start = self.add_piece(LayerOrigin::File(file.to_owned()), text);
        let parsed = DeTable::parse(text).map_err(|error| {
            let at = error.span().map(|span| span.start);
            let likely_cause = at.and_then(|at| syntax::likely_cause(text, at, error.message()));
            self.error(
                at.map(|at| at + start),
                likely_cause.unwrap_or_else(|| parse_errors::from_toml(error.message())),
            )
        })?;
        for (key, value) in shift_table(parsed.into_inner(), start) {
            merge(&mut self.table, key, value);
        }
        Ok(())
    }

    /// Sets one value from an environment variable. If `text` is not a valid TOML value, it is used as a string.
    pub(super) fn add_variable(
        &mut self,
        variable: &str,
        path: &[&str],
        text: &'t str,
    ) -> Result<(), ConfigError> {
        self.add_value(LayerOrigin::Variable(variable.to_owned()), path, text)
    }

    /// Sets an option's default.
    pub(super) fn add_default(&mut self, path: &[&str], text: &'t str) -> Result<(), ConfigError> {
        self.add_value(LayerOrigin::Default, path, text)
    }

    fn add_value(
        &mut self,
        origin: LayerOrigin,
        path: &[&str],
        text: &'t str,
    ) -> Result<(), ConfigError> {
        let start = self.add_piece(origin, text);
        let span = start..start + text.len();
        let value = match DeValue::parse(text) {
            Ok(value) => shift(value, start),
            Err(_) => Spanned::new(span.clone(), DeValue::String(Cow::Borrowed(text))),
        };
        prepare_list(&mut self.table, path, &span);
        place(&mut self.table, path, value, &span)
            .map_err(|sentence| self.error(Some(start), sentence))
    }

    /// Sets a string that was made from an environment variable.
    pub(super) fn add_derived(
        &mut self,
        variable: &str,
        path: &[&str],
        value: String,
    ) -> Result<(), ConfigError> {
        let start = self.add_piece(LayerOrigin::Variable(variable.to_owned()), "");
        let span = start..start;
        let value = Spanned::new(span.clone(), DeValue::String(Cow::Owned(value)));
        place(&mut self.table, path, value, &span)
            .map_err(|sentence| self.error(Some(start), sentence))
    }

    /// The value that an option of a section has so far.
    pub(super) fn value(&self, section: &str, option: &str) -> Option<&DeValue<'t>> {
        self.table
            .get(section)?
            .get_ref()
            .as_table()?
            .get(option)
            .map(Spanned::get_ref)
    }

    /// Copies default settings from the section `ancestor` into each table under `heirs`, unless that table has its own
    /// value. `heirs` names a table of tables or an array of tables. A table with its own non-empty `retry` list does
    /// not inherit `attempts`, because the list's length determines the number of attempts.
    pub(super) fn inherit(&mut self, heirs: &str, ancestor: &str) {
        let Some(DeValue::Table(ancestor)) = self.table.get(ancestor).map(|v| v.get_ref().clone())
        else {
            return;
        };
        let fill = |heir: &mut Spanned<DeValue<'t>>| {
            if let DeValue::Table(heir) = heir.get_mut() {
                let counts = lists_waits(heir);
                let mode = heir.get("mode").and_then(|mode| mode.get_ref().as_str());
                let is_state_table = mode == Some("state");
                for (key, value) in &ancestor {
                    if is_state_table && OWN_DEFAULTS.iter().any(|own| key.get_ref() == own) {
                        continue;
                    }
                    if !(heir.contains_key(key) || counts && key.get_ref() == "attempts") {
                        heir.insert(key.clone(), value.clone());
                    }
                }
            }
        };
        match self.table.get_mut(heirs).map(Spanned::get_mut) {
            Some(DeValue::Table(table)) => table.iter_mut().for_each(|(_, heir)| fill(heir)),
            Some(DeValue::Array(array)) => array.iter_mut().for_each(fill),
            _ => {}
        }
    }

    /// The merged settings.
    pub(super) fn root(&self) -> Entry<'t> {
        Entry {
            key: String::new(),
            value: Spanned::new(0..0, DeValue::Table(self.table.clone())),
        }
    }

    fn add_piece(&mut self, origin: LayerOrigin, text: &'t str) -> usize {
        // Leave a gap of one byte between pieces. An error can point just past the end of a piece, and without the gap
        // that position would belong to the next piece.
        let start = self
            .pieces
            .last()
            .map_or(0, |last| last.start + last.text.len() + 1);
        self.pieces.push(Piece {
            origin,
            start,
            text,
        });
        start
    }

    /// Rewrites a parser's message, and says in which layer the offset `at` lies.
    pub(super) fn explain(&self, message: &str, at: usize) -> ConfigError {
        self.error(
            Some(at),
            self.with_suggested_fix(parse_errors::from_toml(message), message, at),
        )
    }

    fn piece(&self, at: usize) -> Option<&Piece<'t>> {
        self.pieces.iter().rfind(|piece| piece.start <= at)
    }

    fn error(&self, at: Option<usize>, sentence: String) -> ConfigError {
        let Some((at, piece)) = at.and_then(|at| Some((at, self.piece(at)?))) else {
            return ConfigError::from_message(sentence);
        };
        ConfigError::from_message(match &piece.origin {
            LayerOrigin::Default => sentence,
            LayerOrigin::Variable(name) => format!("environment variable {name}: {sentence}"),
            LayerOrigin::File(file) => {
                let line = 1 + piece
                    .text
                    .bytes()
                    .take(at - piece.start)
                    .filter(|byte| *byte == b'\n')
                    .count();
                format!("{file}:{line}: {sentence}")
            }
        })
    }
}

/// Whether a table has a non-empty list of `retry` delays but no `attempts` setting.
fn lists_waits(table: &DeTable<'_>) -> bool {
    let listed = table.get("retry").is_some_and(|waits| {
        waits
            .get_ref()
            .as_array()
            .is_some_and(|waits| !waits.is_empty())
    });
    listed && !table.contains_key("attempts")
}

/// Sets `key` to the new value `above`. If the old and new values are both tables, they are merged recursively instead.
fn merge<'t>(below: &mut DeTable<'t>, key: Spanned<Cow<'t, str>>, above: Spanned<DeValue<'t>>) {
    let span = above.span();
    match (
        below.get_mut(&key).map(Spanned::get_mut),
        above.into_inner(),
    ) {
        (Some(DeValue::Table(below)), DeValue::Table(above)) => {
            above
                .into_iter()
                .for_each(|(key, value)| merge(below, key, value));
        }
        (_, above) => {
            below.insert(key, Spanned::new(span, above));
        }
    }
}

/// The lists of named tables, each with an option that every entry needs. A variable for that option adds the entry if
/// there is none. Other variables don't, so that a misspelt name is noticed.
const LISTS: [(&str, &str); 3] = [("forward", "from"), ("pull", "from"), ("token", "role")];

/// Whether the variable with this path can add an entry to a list.
pub(super) fn adds_entry(path: &[&str]) -> bool {
    matches!(path, [.., list, _, option] if LISTS.contains(&(list, option)))
}

/// Adds the list and the entry that a variable with this path creates.
fn prepare_list(root: &mut DeTable<'_>, path: &[&str], span: &Range<usize>) {
    let spanned = |text: &str| Spanned::new(span.clone(), Cow::Owned(text.to_owned()));
    let (table, list, name) = match *path {
        [list @ ("forward" | "pull"), name, _, ..] => (root, list, name),
        [section @ "operator", list @ "token", name, _, ..] => {
            let empty = || Spanned::new(span.clone(), DeValue::Table(DeTable::new()));
            let DeValue::Table(operator) =
                root.entry(spanned(section)).or_insert_with(empty).get_mut()
            else {
                return;
            };
            (operator, list, name)
        }
        _ => return,
    };
    let empty = || Spanned::new(span.clone(), DeValue::Array(DeArray::new()));
    let DeValue::Array(entries) = table.entry(spanned(list)).or_insert_with(empty).get_mut() else {
        return;
    };
    if adds_entry(path)
        && !entries
            .iter()
            .filter_map(|entry| entry.get_ref().as_table())
            .any(|it| is_named(it, name))
    {
        let mut entry = DeTable::new();
        entry.insert(
            spanned("name"),
            Spanned::new(span.clone(), DeValue::String(name.to_owned().into())),
        );
        entries.push(Spanned::new(span.clone(), DeValue::Table(entry)));
    }
}

fn is_named(table: &DeTable<'_>, segment: &str) -> bool {
    table
        .get("name")
        .and_then(|name| name.get_ref().as_str())
        .is_some_and(|name| same_name(name, segment))
}

/// Sets `value` at `path`, a list of keys taken from an environment variable's name. In an array of tables, a key
/// selects the table with that `name`. Variable names can't contain `-`, so `_` in `path` also matches `-`.
fn place<'t>(
    table: &mut DeTable<'t>,
    path: &[&str],
    value: Spanned<DeValue<'t>>,
    span: &Range<usize>,
) -> Result<(), String> {
    let (&segment, rest) = path
        .split_first()
        .ok_or("the variable's name is incomplete: append the name of a setting")?;
    let key = table
        .keys()
        .map(Spanned::get_ref)
        .find(|key| same_name(key, segment))
        .cloned();
    let key = Spanned::new(
        span.clone(),
        key.unwrap_or_else(|| segment.to_owned().into()),
    );
    if rest.is_empty() {
        merge(table, key, value);
        return Ok(());
    }
    match table
        .entry(key)
        .or_insert_with(|| Spanned::new(span.clone(), DeValue::Table(DeTable::new())))
        .get_mut()
    {
        DeValue::Table(inner) => place(inner, rest, value, span),
        DeValue::Array(array) => {
            for element in array.iter_mut() {
                if let DeValue::Table(inner) = element.get_mut()
                    && is_named(inner, rest[0])
                {
                    return place(inner, &rest[1..], value, span);
                }
            }
            let needed = LISTS.iter().find(|(list, _)| *list == segment);
            let fix = needed.map(|(_, option)| {
                format!(": correct the name, or add one by setting its `{option}` too")
            });
            let fix = fix.unwrap_or_default();
            Err(format!(
                "there is no `{segment}` named `{}` in the file to override{fix}",
                rest[0]
            ))
        }
        _ => Err(format!("`{segment}` is a single value, not a table")),
    }
}

fn same_name(name: &str, segment: &str) -> bool {
    name == segment || name.replace('-', "_") == segment
}

fn shift(value: Spanned<DeValue<'_>>, by: usize) -> Spanned<DeValue<'_>> {
    let span = value.span();
    let inner = match value.into_inner() {
        DeValue::Table(table) => DeValue::Table(shift_table(table, by)),
        DeValue::Array(array) => DeValue::Array(
            array
                .into_iter()
                .map(|element| shift(element, by))
                .collect(),
        ),
        scalar => scalar,
    };
    Spanned::new(span.start + by..span.end + by, inner)
}

fn shift_table(table: DeTable<'_>, by: usize) -> DeTable<'_> {
    let shift_key = |key: Spanned<_>| {
        Spanned::new(key.span().start + by..key.span().end + by, key.into_inner())
    };
    table
        .into_iter()
        .map(|(key, value)| (shift_key(key), shift(value, by)))
        .collect()
}
