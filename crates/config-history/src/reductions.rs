//! Finds the settings with which a file would keep less data than is kept now. They are
//! [announced](crate::announcement) before they take effect.
//!
//! The database stores each such setting as a name and an integer:
//!
//! | Setting | Integer |
//! | --- | --- |
//! | `retention.…`, `archive.keep` | milliseconds |
//! | `quarantine.requests` | requests |
//! | `quarantine.size` | bytes |
//! | `archive.url` | 1 if there is an archive, otherwise 0 |
//! | `source.NAME.retention` | 0 for the class `short`, 1 for `standard`, 2 for `long` |

use std::collections::BTreeMap;
use std::time::Duration;

use hookgate_config::{RetentionClass, show_duration, show_size};
use hookgate_store::sql::config::configuration::{
    ARCHIVE, FOR_EVER, KEEP, Limits, REQUESTS, SIZE, StoredSource,
};

use crate::FileSettings;

/// What a file would keep less of.
#[derive(Debug)]
pub(super) struct Reductions {
    /// The file's limits that are below the active ones, or that have no active value yet.
    limits: BTreeMap<String, i64>,
    /// The sources that the file moves to a class with a shorter retention, each with that class.
    classes: BTreeMap<String, RetentionClass>,
    /// Whether the file has an archive, and no limits are active yet. The archive must become active together with the
    /// first limits, or they would delete days that were not archived.
    adds_archive: bool,
}

impl Reductions {
    pub(super) fn find(
        file: &FileSettings,
        active_limits: &Limits,
        active_sources: &BTreeMap<String, StoredSource>,
    ) -> Self {
        Self {
            limits: lower_limits(&file.limits, active_limits),
            classes: shorter_classes(file, active_limits, active_sources),
            adds_archive: file.limits.archives() && !active_limits.are_set(),
        }
    }

    /// Whether the file moves this source to a class with a shorter retention.
    pub(super) fn has_source(&self, source: &str) -> bool {
        self.classes.contains_key(source)
    }

    /// The settings and their values, as the database stores them.
    pub(super) fn to_rows(&self) -> BTreeMap<String, i64> {
        let mut rows = self.limits.clone();
        if self.adds_archive {
            rows.insert(ARCHIVE.to_owned(), 1);
        }
        for (source, class) in &self.classes {
            rows.insert(class_setting(source), class_number(*class));
        }
        rows
    }
}

fn lower_limits(wanted: &Limits, active: &Limits) -> BTreeMap<String, i64> {
    let mut lower = wanted.0.clone();
    lower.retain(|setting, value| match active.get(setting) {
        Some(active_value) => *value < active_value,
        // Without an active value, everything is kept.
        None => true,
    });
    lower
}

fn shorter_classes(
    file: &FileSettings,
    active_limits: &Limits,
    active_sources: &BTreeMap<String, StoredSource>,
) -> BTreeMap<String, RetentionClass> {
    // Classes are compared by their periods, because `short` may be configured to be as long as `standard`.
    let retention = if active_limits.are_set() {
        active_limits.retention()
    } else {
        file.limits.retention()
    };

    let mut classes = BTreeMap::new();
    for source in &file.sources {
        if let Some(stored) = active_sources.get(&source.name)
            && let Some(active) = class_named(&stored.retention)
            && let Some(wanted) = class_named(&source.retention)
            && retention.of(wanted) < retention.of(active)
        {
            classes.insert(source.name.clone(), wanted);
        }
    }
    classes
}

fn class_named(name: &str) -> Option<RetentionClass> {
    RetentionClass::ALL
        .into_iter()
        .find(|class| class.as_str() == name)
}

fn class_number(class: RetentionClass) -> i64 {
    match class {
        RetentionClass::Short => 0,
        RetentionClass::Standard => 1,
        RetentionClass::Long => 2,
    }
}

/// The names of all settings of the file that say how long or how much is kept.
pub(super) fn retention_settings(file: &FileSettings) -> impl Iterator<Item = String> {
    let limits = file.limits.0.keys().cloned();
    let classes = file
        .sources
        .iter()
        .map(|source| class_setting(&source.name));
    limits.chain(classes)
}

/// The name of the setting for a source's retention class.
pub(super) fn class_setting(source: &str) -> String {
    format!("source.{source}.retention")
}

/// Returns the source and the name of its class, if a stored setting is the retention class of a source.
pub(super) fn parse_class_setting(setting: &str, value: i64) -> Option<(&str, &'static str)> {
    let source = setting
        .strip_prefix("source.")?
        .strip_suffix(".retention")?;
    let class = RetentionClass::ALL
        .into_iter()
        .find(|class| class_number(*class) == value)?;
    Some((source, class.as_str()))
}

/// Formats the stored value of a setting as it is written in a file.
pub(super) fn show_value(setting: &str, value: i64) -> String {
    if let Some((_, class)) = parse_class_setting(setting, value) {
        return class.to_owned();
    }

    let duration = Duration::from_millis(value.unsigned_abs());
    match setting {
        ARCHIVE if value == 0 => "not set".to_owned(),
        ARCHIVE => "set".to_owned(),
        REQUESTS => value.to_string(),
        SIZE => show_size(usize::try_from(value).unwrap_or(usize::MAX)),
        KEEP if duration >= FOR_EVER => "for ever".to_owned(),
        _ => show_duration(duration),
    }
}
