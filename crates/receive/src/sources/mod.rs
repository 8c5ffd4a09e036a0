//! Holds the sources and templates of the file, and replaces them atomically on a reload. A request in progress keeps using its
//! source's old settings.

pub mod directory;
pub(crate) mod path;
pub(crate) mod source;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use arc_swap::ArcSwap;
use hookgate_config::{Settings, declared_name};
use hookgate_providers::Provider;

use crate::rejected::misdirected::Index;
use crate::sources::source::{Declared, Source};

/// The sources that currently accept requests.
#[derive(Debug)]
pub struct Sources(ArcSwap<SourceTable>);

#[derive(Debug, Default)]
struct SourceTable {
    sources: HashMap<String, Arc<Source>>,
    templates: HashMap<String, Arc<Declared>>,
    /// The provider of every source that was configured since the process started. Includes removed sources, because
    /// the intake log may still hold their requests, and recording a request needs its provider.
    providers: HashMap<String, Provider>,
    index: Arc<Index>,
}

impl Sources {
    pub fn new(config: &Settings) -> Self {
        Self(ArcSwap::from_pointee(
            SourceTable::default().followed_by(config, |_| true),
        ))
    }

    /// Replaces the sources. Sources not listed in `changed` are reused, so their rate limiters keep their state.
    pub fn replace(&self, config: &Settings, changed: &BTreeSet<String>) {
        let next = self
            .0
            .load()
            .followed_by(config, |name| changed.contains(name));
        self.0.store(Arc::new(next));
    }

    pub(crate) fn get(&self, name: &str) -> Option<Arc<Source>> {
        self.0.load().sources.get(name).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Source>> {
        self.0.load().sources.values().cloned().collect()
    }

    pub(crate) fn template(&self, name: &str) -> Option<Arc<Declared>> {
        self.0.load().templates.get(name).cloned()
    }

    pub(crate) fn templates(&self) -> Vec<Arc<Declared>> {
        self.0.load().templates.values().cloned().collect()
    }

    pub(crate) fn index(&self) -> Arc<Index> {
        Arc::clone(&self.0.load().index)
    }

    pub(crate) fn has_templates(&self) -> bool {
        !self.0.load().templates.is_empty()
    }

    /// Returns every source whose provider sends the signing secret in a handshake.
    pub(crate) fn all_offering(&self) -> Vec<Arc<Source>> {
        self.0
            .load()
            .sources
            .values()
            .filter(|source| source.provider.offers_secrets())
            .cloned()
            .collect()
    }

    /// The provider's rules for a source that is or was configured here, or for an endpoint of such a template.
    pub(crate) fn provider(&self, name: &str) -> Option<Provider> {
        self.0.load().providers.get(declared_name(name)).copied()
    }
}

impl SourceTable {
    fn followed_by(&self, config: &Settings, is_changed: impl Fn(&str) -> bool) -> Self {
        let mut providers = self.providers.clone();
        providers.extend(
            config
                .sources
                .values()
                .map(|source| (source.name.to_string(), source.provider)),
        );
        let enabled = || config.sources.values().filter(|source| source.enabled);
        let templates = enabled().filter(|source| source.template).map(|template| {
            let name = template.name.to_string();
            let kept = self
                .templates
                .get(&name)
                .filter(|_| !is_changed(&name))
                .cloned();
            (
                name,
                kept.unwrap_or_else(|| Arc::new(Declared::new(template, config))),
            )
        });
        let sources = enabled().filter(|source| !source.template).map(|source| {
            let name = source.name.to_string();
            let before = self.sources.get(&name);
            let next = match before {
                Some(before) if !is_changed(&name) => Arc::clone(before),
                _ => Arc::new(Source::new(source, config)),
            };
            if let Some(before) = before
                .filter(|before| !Arc::ptr_eq(before, &next) && next.provider.offers_secrets())
            {
                next.secrets.pair(before.secrets.now().paired());
            }
            (name, next)
        });
        Self {
            sources: sources.collect(),
            templates: templates.collect(),
            providers,
            index: Index::new(config).into(),
        }
    }
}
