//! Compares a process's file with the configuration in force.

use std::collections::BTreeMap;

use hookgate_config::{Guards, ProcessRole};
use hookgate_proxy::sql::proxies;
use hookgate_store::sql::config::configuration::{
    self as store, Limits, StoredHandler, StoredSource,
};
use hookgate_store::sql::config::history::Revision;
use hookgate_store::sql::config::registry::{HandlerRow, SourceRow};
use sqlx::PgConnection;

use crate::revisions::active_order;
use crate::taking_back::Contested;
use crate::written::{FileSettings, class_setting, shown};

/// The most differences that are named one by one.
const NAMED: usize = 10;

/// How a file relates to the configuration in force.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    pub(super) limits: Limits,
    /// The limits that the file wants lower, and that are announced.
    pub(super) asks_for: BTreeMap<String, i64>,
    /// A phrase for each other difference.
    pub(super) differences: Vec<String>,
    /// Whether the active routing differs from this process's configuration.
    pub(super) is_routed_otherwise: bool,
    pub(super) lacks_handlers: bool,
    /// The highest release that the file competes with.
    pub(super) highest: i64,
    /// What the process would put in force, if no other had it.
    pub(super) contested: Vec<Contested>,
    /// The orders in force of the file's handlers.
    pub(super) orders: Vec<Revision>,
    /// The guards in force of those proxies for which the file has others.
    pub(super) other_guards: BTreeMap<String, Guards>,
}

pub(super) async fn compare(
    conn: &mut PgConnection,
    file: &FileSettings,
) -> sqlx::Result<Comparison> {
    let (leading, limits) = (store::leading(conn).await?, store::limits(conn).await?);
    let (sources, handlers) = (store::sources(conn).await?, store::handlers(conn).await?);
    let announced: BTreeMap<String, i64> = store::announced(conn)
        .await?
        .into_iter()
        .map(|one| (one.setting, one.value))
        .collect();
    let mut asks_for = file.lower_than(&limits, &sources);
    asks_for.retain(|setting, value| announced.get(setting) == Some(value));

    let (receives, works) = (
        file.runs(ProcessRole::Ingest),
        file.runs(ProcessRole::Worker),
    );
    let mut differences = Vec::new();
    let mut releases = vec![file.release];
    let mut is_routed_otherwise = false;
    let mut classes = Vec::new();
    let mut contested = Vec::new();
    let mut differs = |kind: &str, name: &str, routing: Vec<&str>, has_other_digest: bool| {
        is_routed_otherwise |= !routing.is_empty();
        match (routing.is_empty(), has_other_digest) {
            (false, _) => differences.push(format!(
                "{kind} {name} has other settings in force: {}",
                routing.join(", ")
            )),
            (true, true) => differences.push(format!(
                "{kind} {name} has other settings in the file in force"
            )),
            (true, false) => {}
        }
        !routing.is_empty() || has_other_digest
    };
    let is_other = |own: Option<&String>, stored: &Option<String>| {
        own.zip(stored.as_ref()).is_some_and(|(a, b)| a != b)
    };
    for source in &file.sources {
        let Some(stored) = sources.get(&source.name) else {
            continue;
        };
        let has_other_digest =
            receives && is_other(file.source_digests.get(&source.name), &stored.digest);
        let is_different = differs(
            "source",
            &source.name,
            of_source(source, stored),
            has_other_digest,
        );
        if receives && (is_different || stored.release > file.release) {
            contested.push(Contested::source(stored));
        }
        releases.extend(receives.then_some(stored.release));
        let setting = class_setting(&source.name);
        if source.retention != stored.retention && !asks_for.contains_key(&setting) {
            classes.push(format!(
                "{setting} is {}, not {}",
                stored.retention, source.retention
            ));
        }
    }
    let mut missing = Vec::new();
    let mut orders = Vec::new();
    for handler in &file.handlers {
        let Some(stored) = handlers.get(&handler.name) else {
            missing.push(format!(
                "handler {} gets no events, because no worker has registered it",
                handler.name
            ));
            continue;
        };
        orders.push(active_order(stored));
        let has_other_digest =
            works && is_other(file.handler_digests.get(&handler.name), &stored.digest);
        let is_different = differs(
            "handler",
            &handler.name,
            of_handler(handler, stored),
            has_other_digest,
        );
        // Only a start or a reload brings a retired handler back.
        if works && !stored.is_retired && (is_different || stored.release > file.release) {
            contested.push(Contested::handler(stored));
        }
        releases.extend(works.then_some(stored.release));
    }
    let mut other_guards = BTreeMap::new();
    let in_force = if receives && !file.proxies.is_empty() {
        proxies::in_force(conn).await?
    } else {
        BTreeMap::new()
    };
    for (name, (release, guards)) in in_force {
        let Some(is_different) = file.proxies.get(&name).map(|own| own.differs_from(&guards))
        else {
            continue;
        };
        contested.extend(
            (is_different || release > file.release)
                .then(|| Contested::proxy(&name, release, &guards)),
        );
        releases.push(release);
        if is_different {
            let table = if name.contains('/') { "/" } else { "proxy." };
            differences.push(format!(
                "{table}{name} has other keys or approvals in force, so it refuses some requests"
            ));
            other_guards.insert(name, guards);
        }
    }
    let lacks_handlers = handlers.is_empty() || !missing.is_empty() || is_routed_otherwise;
    differences.extend(missing);
    differences.extend(classes);
    for (setting, value) in file
        .limits
        .0
        .iter()
        .filter(|(setting, _)| !asks_for.contains_key(*setting))
    {
        match limits.get(setting) {
            Some(kept) if kept == *value => {}
            Some(kept) => differences.push(format!(
                "{setting} is {}, not {}",
                shown(setting, kept),
                shown(setting, *value)
            )),
            None if receives => {
                differences.push(format!("{setting} is not set, so nothing is deleted by it"))
            }
            None => {}
        }
    }
    if differences.len() > NAMED {
        let more = differences.split_off(NAMED).len();
        differences.push(format!("{more} more"));
    }
    // The highest release of all sources and handlers, so that the step names a number that overrides each.
    let all = sources
        .values()
        .map(|source| source.release)
        .chain(handlers.values().map(|handler| handler.release));
    let highest = all.chain(leading.release).fold(file.release, i64::max);
    releases.extend(leading.release.filter(|_| !differences.is_empty()));
    if let Some(release) = releases
        .into_iter()
        .max()
        .filter(|release| *release > file.release)
    {
        differences.insert(
            0,
            format!(
                "release {release} is higher than its registry.release = {}",
                file.release
            ),
        );
    }
    if let Some(fingerprint) = leading
        .fingerprint
        .filter(|_| receives && !differences.is_empty())
    {
        contested
            .extend((fingerprint != file.fingerprint).then(|| Contested::limits(&fingerprint)));
    }
    Ok(Comparison {
        limits,
        asks_for,
        differences,
        is_routed_otherwise,
        lacks_handlers,
        highest,
        contested,
        orders,
        other_guards,
    })
}

fn of_source(own: &SourceRow, stored: &StoredSource) -> Vec<&'static str> {
    named([
        ("provider", own.provider != stored.provider),
        ("template", own.is_template != stored.is_template),
        ("tenant", own.tenant != stored.tenant),
        ("tenant_from", own.tenant_from != stored.tenant_from),
        ("on_conflict", own.on_conflict != stored.on_conflict),
        ("weight", own.weight != stored.weight),
    ])
}

fn of_handler(own: &HandlerRow, stored: &StoredHandler) -> Vec<&'static str> {
    let routing = &own.routing;
    let in_force = &stored.routing.0;
    named([
        ("kind", own.kind != stored.kind),
        ("from", own.from != stored.sources),
        ("events", own.patterns != stored.patterns),
        ("order", own.ordering != stored.ordering),
        (
            "ordering_key",
            routing.ordering_key != in_force.ordering_key,
        ),
        ("version", routing.version != in_force.version),
        ("reorder_window", routing.reorder_ms != in_force.reorder_ms),
        (
            if routing.quiet_ms.max(in_force.quiet_ms) > 0 {
                "debounce"
            } else {
                "delay"
            },
            (routing.delay_ms, routing.quiet_ms) != (in_force.delay_ms, in_force.quiet_ms),
        ),
        ("on_failure", routing.halts != in_force.halts),
        ("when", routing.when != in_force.when),
        ("hold_when", routing.hold_when != in_force.hold_when),
        ("respond", routing.respond != in_force.respond),
    ])
}

fn named<const N: usize>(settings: [(&'static str, bool); N]) -> Vec<&'static str> {
    settings
        .into_iter()
        .filter(|(_, differs)| *differs)
        .map(|(setting, _)| setting)
        .collect()
}
