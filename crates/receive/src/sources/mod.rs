//! Holds the sources and templates of the configuration, and replaces them atomically on a reload. A request in progress
//! keeps using its source's old settings.

pub mod directory;
pub(crate) mod path;
pub(crate) mod source;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use hookgate_config::{Settings, SourceSettings, declared_name};
use hookgate_providers::Provider;
use tokio::sync::Notify;

use crate::rejected::misdirected::Index;
use crate::sources::source::{Source, SourceConfig};

/// The sources that currently accept requests.
#[derive(Debug)]
pub struct Sources {
    table: ArcSwap<SourceTable>,
    /// Notified when a source or an endpoint may have got other secrets.
    pub(crate) secrets_changed: Notify,
}

#[derive(Debug, Default)]
struct SourceTable {
    /// Whether there is neither a configuration file nor a source.
    is_unconfigured: bool,
    sources: HashMap<String, Arc<Source>>,
    templates: HashMap<String, Arc<SourceConfig>>,
    /// The provider of every source that was configured since the process started. Includes removed sources, because
    /// the intake log may still hold their requests, and recording a request needs its provider.
    providers: HashMap<String, Provider>,
    /// Finds the sources for which a request to a wrong URL may be meant.
    index: Arc<Index>,
}

impl Sources {
    pub fn new(config: &Settings) -> Self {
        Self {
            table: ArcSwap::from_pointee(SourceTable::default().reloaded(config, |_| true)),
            secrets_changed: Notify::new(),
        }
    }

    /// Replaces the sources. Sources not listed in `changed` are reused, so their rate limiters keep their state.
    pub fn replace(&self, config: &Settings, changed: &BTreeSet<String>) {
        let next = self
            .table
            .load()
            .reloaded(config, |name| changed.contains(name));
        self.table.store(Arc::new(next));
        self.secrets_changed.notify_one();
    }

    pub(crate) fn get(&self, name: &str) -> Option<Arc<Source>> {
        self.table.load().sources.get(name).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Source>> {
        self.table.load().sources.values().cloned().collect()
    }

    pub(crate) fn template(&self, name: &str) -> Option<Arc<SourceConfig>> {
        self.table.load().templates.get(name).cloned()
    }

    pub(crate) fn templates(&self) -> Vec<Arc<SourceConfig>> {
        self.table.load().templates.values().cloned().collect()
    }

    pub(crate) fn index(&self) -> Arc<Index> {
        Arc::clone(&self.table.load().index)
    }

    pub(crate) fn is_unconfigured(&self) -> bool {
        self.table.load().is_unconfigured
    }

    pub(crate) fn has_templates(&self) -> bool {
        !self.table.load().templates.is_empty()
    }

    /// Returns every source whose provider sends the signing secret in a handshake.
    pub(crate) fn all_with_pairing(&self) -> Vec<Arc<Source>> {
        self.table
            .load()
            .sources
            .values()
            .filter(|source| source.provider.offers_secrets())
            .cloned()
            .collect()
    }

    /// Whether any source takes webhooks, and not commands.
    pub(crate) fn receives_webhooks(&self) -> bool {
        let table = self.table.load();
        table
            .providers
            .values()
            .any(|provider| !provider.takes_commands())
    }

    /// How long the source's provider waits for a response, if it never retries.
    pub(crate) fn timeout_if_never_retried(&self, name: &str) -> Option<Duration> {
        let table = self.table.load();
        let provider = table.providers.get(declared_name(name))?;
        (!provider.resends_automatically).then_some(provider.ack_deadline)
    }

    /// The provider's rules for a source that is or was configured here, or for an endpoint of such a template.
    pub(crate) fn provider(&self, name: &str) -> Option<Provider> {
        self.table
            .load()
            .providers
            .get(declared_name(name))
            .copied()
    }
}

impl SourceTable {
    /// Builds the table for a new configuration. Unchanged sources and templates are reused.
    fn reloaded(&self, config: &Settings, is_changed: impl Fn(&str) -> bool) -> Self {
        let mut next = Self {
            providers: self.providers.clone(),
            index: Index::new(config).into(),
            is_unconfigured: config.is_unconfigured(),
            ..Self::default()
        };

        for settings in config.sources.values() {
            let name = settings.name.to_string();
            next.providers.insert(name.clone(), settings.provider);
            if !settings.enabled {
                continue;
            }

            if settings.template {
                let template = match self.templates.get(&name) {
                    Some(previous) if !is_changed(&name) => Arc::clone(previous),
                    previous => rebuild_template(settings, config, previous),
                };
                next.templates.insert(name, template);
                continue;
            }

            let source = match self.sources.get(&name) {
                Some(previous) if !is_changed(&name) => Arc::clone(previous),
                previous => rebuild_source(settings, config, previous),
            };
            next.sources.insert(name, source);
        }

        next
    }
}

/// Builds a new or changed template, which keeps the time of its last event.
fn rebuild_template(
    settings: &SourceSettings,
    config: &Settings,
    previous: Option<&Arc<SourceConfig>>,
) -> Arc<SourceConfig> {
    let template = SourceConfig::new(settings, config);
    if let Some(previous) = previous {
        template.inherit_last_event(previous);
    }
    Arc::new(template)
}

/// Builds a new or changed source. It keeps what is not in the configuration: the time of its last event, and the secrets
/// that its provider sent in handshakes.
fn rebuild_source(
    settings: &SourceSettings,
    config: &Settings,
    previous: Option<&Arc<Source>>,
) -> Arc<Source> {
    let source = Source::new(settings, config);
    if let Some(previous) = previous {
        source.inherit_last_event(&previous.config);
        if source.provider.offers_secrets() {
            source.secrets.pair(previous.secrets.current().paired());
        }
    }
    Arc::new(source)
}
