//! Sets a value by its path, such as `["forward", "billing", "to"]` for `HOOKGATE__FORWARD__BILLING__TO`.
//!
//! In a list of tables, a part of the path selects the table with that `name`. Keys and tables that are created on the
//! way get the `span` of the value, so that errors about them name the same variable.

use std::borrow::Cow;
use std::ops::Range;

use toml::Spanned;
use toml::de::{DeArray, DeTable, DeValue};

use super::tables::{Key, merge};

/// The option that every entry of this list needs. A variable for that option adds the entry if there is none. Other
/// variables don't, so that a misspelt name is noticed.
fn required_option(list: &str) -> Option<&'static str> {
    match list {
        "forward" | "pull" => Some("from"),
        "token" => Some("role"),
        _ => None,
    }
}

/// Whether the variable with this path can add an entry to a list.
pub(crate) fn adds_entry(path: &[&str]) -> bool {
    match *path {
        [.., list, _name, option] => required_option(list) == Some(option),
        _ => false,
    }
}

/// If `path` leads into a list, creates that list, and the entry if [`adds_entry`] allows it. Call it before [`set`],
/// which would create a table in place of a missing list.
pub(super) fn add_missing_entry(root: &mut DeTable<'_>, path: &[&str], span: &Range<usize>) {
    let (parent, list, name) = match *path {
        [list @ ("forward" | "pull"), name, _option, ..] => (root, list, name),
        ["operator", list @ "token", name, _option, ..] => {
            let operator = get_or_insert(root, new_key("operator", span), empty_table());
            let DeValue::Table(operator) = operator else {
                return;
            };
            (operator, list, name)
        }
        _ => return,
    };

    let empty_list = DeValue::Array(DeArray::new());
    let DeValue::Array(entries) = get_or_insert(parent, new_key(list, span), empty_list) else {
        return;
    };

    if adds_entry(path) && find_entry(entries, name).is_none() {
        let name = DeValue::String(Cow::Owned(name.to_owned()));
        let mut entry = DeTable::new();
        entry.insert(new_key("name", span), Spanned::new(span.clone(), name));
        entries.push(Spanned::new(span.clone(), DeValue::Table(entry)));
    }
}

/// Sets `value` at `path`, and creates the tables that lead to it.
pub(super) fn set<'t>(
    table: &mut DeTable<'t>,
    path: &[&str],
    value: Spanned<DeValue<'t>>,
    span: &Range<usize>,
) -> Result<(), String> {
    let [first, rest @ ..] = path else {
        return Err("the variable's name is incomplete: append the name of a setting".to_owned());
    };
    let key = new_key(existing_key(table, first).unwrap_or(first), span);

    let [entry_name, path_in_entry @ ..] = rest else {
        merge(table, key, value);
        return Ok(());
    };

    match get_or_insert(table, key, empty_table()) {
        DeValue::Table(inner) => set(inner, rest, value, span),
        DeValue::Array(entries) => match find_entry(entries, entry_name) {
            Some(entry) => set(entry, path_in_entry, value, span),
            None => Err(no_such_entry(first, entry_name)),
        },
        _ => Err(format!("`{first}` is a single value, not a table")),
    }
}

fn no_such_entry(list: &str, name: &str) -> String {
    let problem = format!("there is no `{list}` named `{name}` in the file to override");
    match required_option(list) {
        Some(option) => {
            format!("{problem}: correct the name, or add one by setting its `{option}` too")
        }
        None => problem,
    }
}

/// The table's own spelling of the key that `part` refers to.
fn existing_key<'a>(table: &'a DeTable<'_>, part: &str) -> Option<&'a str> {
    let key = table.keys().find(|key| refers_to(part, key.get_ref()))?;
    Some(key.get_ref())
}

/// The table in a list whose `name` is the one that `part` refers to.
fn find_entry<'a, 't>(entries: &'a mut DeArray<'t>, part: &str) -> Option<&'a mut DeTable<'t>> {
    for entry in entries.iter_mut() {
        let DeValue::Table(entry) = entry.get_mut() else {
            continue;
        };
        let name = entry.get("name").and_then(|name| name.get_ref().as_str());
        if name.is_some_and(|name| refers_to(part, name)) {
            return Some(entry);
        }
    }
    None
}

/// A variable's name can't contain `-`, so `_` in a part of a path also matches `-`.
fn refers_to(part: &str, name: &str) -> bool {
    part == name || part == name.replace('-', "_")
}

fn get_or_insert<'a, 't>(
    table: &'a mut DeTable<'t>,
    key: Key<'t>,
    default: DeValue<'t>,
) -> &'a mut DeValue<'t> {
    let default = Spanned::new(key.span(), default);
    table.entry(key).or_insert(default).get_mut()
}

fn new_key<'t>(name: &str, span: &Range<usize>) -> Key<'t> {
    Spanned::new(span.clone(), Cow::Owned(name.to_owned()))
}

fn empty_table<'t>() -> DeValue<'t> {
    DeValue::Table(DeTable::new())
}
