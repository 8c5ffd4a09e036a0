//! Compares a process's configuration file with the active configuration in the database.
//!
//! The two differ during a rollout, or if a process has the wrong file. The result lists the differences
//! for operators, and the parts that this process may [revert](crate::revert) once no other process has them.

use std::collections::BTreeMap;

use hookgate_config::{Guards, ProcessRole};
use hookgate_store::sql::config::configuration::{
    self as store, Limits, StoredHandler, StoredSource,
};
use hookgate_store::sql::config::history::Revision;
use hookgate_store::sql::config::registry::{HandlerRow, SourceRow};
use hookgate_store::sql::proxy::proxies;
use sqlx::PgConnection;

use crate::file_settings::FileSettings;
use crate::reductions::{Reductions, class_setting, show_value};
use crate::revert::Contested;
use crate::revisions::active_order;

/// The most differences that are named one by one.
const MAX_LISTED: usize = 10;

/// How a file relates to the active configuration.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    pub(super) limits: Limits,
    /// The limits that the file wants lower, and that are announced.
    pub(super) asks_for: BTreeMap<String, i64>,
    /// A phrase for each other difference.
    pub(super) differences: Vec<String>,
    /// Whether the active routing differs from this process's configuration.
    pub(super) has_other_routing: bool,
    pub(super) lacks_handlers: bool,
    /// The highest release of all active settings. A file with a higher one overrides them all.
    pub(super) highest_release: i64,
    /// The releases of the active settings that this process's roles let it replace.
    competing_releases: Vec<i64>,
    /// What the process would activate, if no other had it.
    pub(super) contested: Vec<Contested>,
    /// The active orders of the file's handlers.
    pub(super) orders: Vec<Revision>,
    /// The active guards of those proxies for which the file has others.
    pub(super) other_guards: BTreeMap<String, Guards>,
}

pub(super) async fn compare(
    conn: &mut PgConnection,
    file: &FileSettings,
) -> sqlx::Result<Comparison> {
    let leading = store::leading(conn).await?;
    let limits = store::limits(conn).await?;
    let sources = store::sources(conn).await?;
    let handlers = store::handlers(conn).await?;
    let announced: BTreeMap<String, i64> = store::announced(conn)
        .await?
        .into_iter()
        .map(|one| (one.setting, one.value))
        .collect();
    let receives = file.runs(ProcessRole::Ingest);

    let mut asks_for = Reductions::find(file, &limits, &sources).to_rows();
    asks_for.retain(|setting, value| announced.get(setting) == Some(value));
    let highest_release = sources
        .values()
        .map(|source| source.release)
        .chain(handlers.values().map(|handler| handler.release))
        .chain(leading.release)
        .fold(file.release, i64::max);
    let mut result = Comparison {
        limits,
        asks_for,
        highest_release,
        ..Comparison::default()
    };

    result.compare_sources(file, &sources);
    result.compare_handlers(file, &handlers);
    if receives && !file.proxies.is_empty() {
        result.compare_proxies(file, proxies::active_guards(conn).await?);
    }
    result.find_missing_handlers(file, &handlers);
    result.compare_retention_classes(file, &sources);
    result.compare_limits(file);
    result.summarize(file, leading.release);

    if receives
        && !result.differences.is_empty()
        && let Some(fingerprint) = leading.fingerprint
        && fingerprint != file.fingerprint
    {
        result.contested.push(Contested::limits(&fingerprint));
    }
    Ok(result)
}

impl Comparison {
    fn compare_sources(&mut self, file: &FileSettings, active: &BTreeMap<String, StoredSource>) {
        let receives = file.runs(ProcessRole::Ingest);
        for source in &file.sources {
            let Some(stored) = active.get(&source.name) else {
                continue;
            };

            let has_other_digest = receives
                && digests_differ(
                    file.source_digests.get(&source.name),
                    stored.digest.as_ref(),
                );
            let options = differing_source_options(source, stored);
            let is_different =
                self.add_difference("source", &source.name, &options, has_other_digest);

            if receives {
                self.competing_releases.push(stored.release);
                if is_different || stored.release > file.release {
                    self.contested.push(Contested::source(stored));
                }
            }
        }
    }

    fn compare_handlers(&mut self, file: &FileSettings, active: &BTreeMap<String, StoredHandler>) {
        let is_worker = file.runs(ProcessRole::Worker);
        for handler in &file.handlers {
            let Some(stored) = active.get(&handler.name) else {
                continue;
            };
            self.orders.push(active_order(stored));
            if let Some(successor) = stored
                .replaced_by
                .as_ref()
                .and_then(|name| active.get(name))
                && !stored.is_retired
            {
                self.has_other_routing = true;
                self.add_successor(file, &handler.name, "is replaced by", successor);
                continue;
            }

            let has_other_digest = is_worker
                && digests_differ(
                    file.handler_digests.get(&handler.name),
                    stored.digest.as_ref(),
                );
            let options = differing_handler_options(handler, stored);
            let is_different =
                self.add_difference("handler", &handler.name, &options, has_other_digest);

            if is_worker {
                self.competing_releases.push(stored.release);
                // Only a start or a reload brings a retired handler back.
                if !stored.is_retired && (is_different || stored.release > file.release) {
                    self.contested.push(Contested::handler(stored));
                }
            }
        }
    }

    /// Describes how a source or handler differs, and returns whether it does. The database has the values
    /// of the routing options, and only a digest of the others.
    fn add_difference(
        &mut self,
        kind: &str,
        name: &str,
        routing_options: &[&str],
        has_other_digest: bool,
    ) -> bool {
        let difference = if !routing_options.is_empty() {
            self.has_other_routing = true;
            format!(
                "{kind} {name} has different settings in the active configuration: {}",
                routing_options.join(", ")
            )
        } else if has_other_digest {
            format!("{kind} {name} has different settings in the active configuration")
        } else {
            return false;
        };
        self.differences.push(difference);
        true
    }

    fn compare_proxies(&mut self, file: &FileSettings, active: BTreeMap<String, (i64, Guards)>) {
        for (name, (release, guards)) in active {
            let Some(own) = file.proxies.get(&name) else {
                continue;
            };

            let is_different = own.differs_from(&guards);
            self.competing_releases.push(release);
            if is_different || release > file.release {
                self.contested
                    .push(Contested::proxy(&name, release, &guards));
            }

            if is_different {
                let table = if name.contains('/') { "/" } else { "proxy." };
                self.differences.push(format!(
                    "{table}{name} has different keys or approvals in the active configuration, so it rejects some requests"
                ));
                self.other_guards.insert(name, guards);
            }
        }
    }

    fn find_missing_handlers(
        &mut self,
        file: &FileSettings,
        active: &BTreeMap<String, StoredHandler>,
    ) {
        self.lacks_handlers = active.is_empty() || self.has_other_routing;
        for name in file.handlers.iter().map(|handler| &handler.name) {
            if active.contains_key(name) {
                continue;
            }

            let Some(renamed) = active.values().find(|it| it.former_names.contains(name)) else {
                self.lacks_handlers = true;
                self.differences.push(format!(
                    "handler {name} gets no events, because no worker has registered it"
                ));
                continue;
            };

            self.add_successor(file, name, "is named", renamed);
        }
    }

    fn add_successor(
        &mut self,
        file: &FileSettings,
        name: &str,
        relation: &str,
        successor: &StoredHandler,
    ) {
        self.differences.push(format!(
            "handler {name} {relation} {} in the active configuration",
            successor.name
        ));
        if file.runs(ProcessRole::Worker) && !successor.is_retired {
            self.competing_releases.push(successor.release);
            self.contested
                .push(Contested::succeeded_handler(name, successor));
        }
    }

    fn compare_retention_classes(
        &mut self,
        file: &FileSettings,
        active: &BTreeMap<String, StoredSource>,
    ) {
        for source in &file.sources {
            let setting = class_setting(&source.name);
            if let Some(stored) = active.get(&source.name)
                && source.retention != stored.retention
                && !self.asks_for.contains_key(&setting)
            {
                self.differences.push(format!(
                    "{setting} is {}, not {}",
                    stored.retention, source.retention
                ));
            }
        }
    }

    fn compare_limits(&mut self, file: &FileSettings) {
        for (setting, value) in &file.limits.0 {
            if self.asks_for.contains_key(setting) {
                continue;
            }

            let difference = match self.limits.get(setting) {
                Some(active) if active != *value => format!(
                    "{setting} is {}, not {}",
                    show_value(setting, active),
                    show_value(setting, *value)
                ),
                None if file.runs(ProcessRole::Ingest) => {
                    format!("{setting} is not set, so nothing is deleted by it")
                }
                _ => continue,
            };
            self.differences.push(difference);
        }
    }

    /// Shortens the list of differences. If a higher release overrides the file, that is said first.
    fn summarize(&mut self, file: &FileSettings, release_of_limits: Option<i64>) {
        if self.differences.len() > MAX_LISTED {
            let more = self.differences.split_off(MAX_LISTED).len();
            self.differences.push(format!("{more} more"));
        }

        if !self.differences.is_empty() {
            self.competing_releases.extend(release_of_limits);
        }
        if let Some(&release) = self.competing_releases.iter().max()
            && release > file.release
        {
            let cause = format!(
                "release {release} is higher than its registry.release = {}",
                file.release
            );
            self.differences.insert(0, cause);
        }
    }
}

fn digests_differ(own: Option<&String>, stored: Option<&String>) -> bool {
    own.zip(stored).is_some_and(|(own, stored)| own != stored)
}

fn differing_source_options(own: &SourceRow, stored: &StoredSource) -> Vec<&'static str> {
    differing([
        ("provider", own.provider != stored.provider),
        ("template", own.is_template != stored.is_template),
        ("tenant", own.tenant != stored.tenant),
        ("tenant_from", own.tenant_from != stored.tenant_from),
        ("on_conflict", own.on_conflict != stored.on_conflict),
        ("weight", own.weight != stored.weight),
    ])
}

fn differing_handler_options(own: &HandlerRow, stored: &StoredHandler) -> Vec<&'static str> {
    let routing = &own.routing;
    let active = &stored.routing.0;
    differing([
        ("kind", own.kind != stored.kind),
        ("from", own.from != stored.sources),
        ("events", own.patterns != stored.patterns),
        ("order", own.ordering != stored.ordering),
        ("ordering_key", routing.ordering_key != active.ordering_key),
        ("version", routing.version != active.version),
        ("reorder_window", routing.reorder_ms != active.reorder_ms),
        (
            if routing.quiet_ms.max(active.quiet_ms) > 0 {
                "debounce"
            } else {
                "delay"
            },
            (routing.delay_ms, routing.quiet_ms) != (active.delay_ms, active.quiet_ms),
        ),
        ("on_failure", routing.halts != active.halts),
        ("when", routing.when != active.when),
        ("hold_when", routing.hold_when != active.hold_when),
        ("respond", routing.respond != active.respond),
    ])
}

fn differing<const N: usize>(settings: [(&'static str, bool); N]) -> Vec<&'static str> {
    settings
        .into_iter()
        .filter(|(_, differs)| *differs)
        .map(|(setting, _)| setting)
        .collect()
}
