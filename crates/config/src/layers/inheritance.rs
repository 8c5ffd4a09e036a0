//! Copies the options of a section such as `[handler_defaults]` into the sources or handlers that don't set them.

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::Layers;
use crate::forward::state_table::OWN_DEFAULTS;

impl Layers<'_> {
    /// Copies the options of the section `defaults` into each entry of `section`, which is a table of tables, such as
    /// `source`, or an array of tables, such as `forward`.
    pub(crate) fn inherit(&mut self, section: &str, defaults: &str) {
        let Some(DeValue::Table(defaults)) = self.table.get(defaults).map(Spanned::get_ref) else {
            return;
        };
        let defaults = defaults.clone();

        match self.table.get_mut(section).map(Spanned::get_mut) {
            Some(DeValue::Table(entries)) => {
                for (_, entry) in entries.iter_mut() {
                    copy_defaults(&defaults, entry.get_mut());
                }
            }
            Some(DeValue::Array(entries)) => {
                for entry in entries.iter_mut() {
                    copy_defaults(&defaults, entry.get_mut());
                }
            }
            _ => {}
        }
    }
}

fn copy_defaults<'t>(defaults: &DeTable<'t>, entry: &mut DeValue<'t>) {
    let DeValue::Table(entry) = entry else {
        return;
    };

    let skipped = options_not_inherited(entry);
    for (option, value) in defaults {
        let name: &str = option.get_ref();
        if !entry.contains_key(option) && !skipped.contains(&name) {
            entry.insert(option.clone(), value.clone());
        }
    }
}

/// The options that an entry does not inherit even if it does not set them.
fn options_not_inherited(entry: &DeTable<'_>) -> Vec<&'static str> {
    let mut options = Vec::new();

    // The length of its own `retry` list determines the number of attempts.
    let delays = entry.get("retry").and_then(|it| it.get_ref().as_array());
    if delays.is_some_and(|delays| !delays.is_empty()) {
        options.push("attempts");
    }

    let mode = entry.get("mode").and_then(|it| it.get_ref().as_str());
    if mode == Some("state") {
        options.extend(OWN_DEFAULTS);
    }
    options
}
