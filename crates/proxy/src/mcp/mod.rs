//! Offers `[[tool]]`s to agents, over the Model Context Protocol's streamable HTTP.
//!
//! Promise: a call takes effect once, however often it is sent. It becomes the HTTP request that a program would have
//! sent, and goes through the same router, so authentication, limits and keys have no second implementation here.
//!
//! Nothing is kept between requests, so any gateway can answer any of them, in every version of the protocol.
//!
//! Each step calls the next: `endpoint` → `server` → `arguments` → `key` → `command` or `route` → `outcome`.

mod arguments;
mod caller;
mod command;
mod encoding;
mod endpoint;
mod key;
mod outcome;
mod rounding;
mod route;
mod server;

use std::collections::{BTreeMap, HashMap};
use std::ops::Deref;
use std::sync::Arc;

use arc_swap::ArcSwap;

pub use endpoint::{beside_proxy, beside_sources};
use hookgate_config::{Guards, Settings, ToolSettings};
use route::Route;

use crate::task::{STEP, TASK};

#[derive(Debug, Clone)]
struct Tool {
    settings: ToolSettings,
    /// `None` for the tool of a source.
    route: Option<Route>,
}

impl Deref for Tool {
    type Target = ToolSettings;

    fn deref(&self) -> &ToolSettings {
        &self.settings
    }
}

/// The tools of the file. A reload replaces them.
#[derive(Debug)]
pub struct Tools(ArcSwap<Offered>);

#[derive(Debug, Default)]
struct Offered {
    by_source: HashMap<String, Arc<Vec<Tool>>>,
    by_proxy: HashMap<String, Arc<Vec<Tool>>>,
    guards: BTreeMap<String, Guards>,
    /// `server.max_body`, which limits the calls to proxies.
    max_body: usize,
}

impl Tools {
    pub fn new(config: &Settings) -> Self {
        Self(ArcSwap::from_pointee(Offered::by(config)))
    }

    pub fn replace(&self, config: &Settings) {
        self.0.store(Arc::new(Offered::by(config)));
    }
}

impl Offered {
    fn by(config: &Settings) -> Self {
        let mut offered = Self {
            max_body: config.server.max_body,
            guards: config.guards(),
            ..Self::default()
        };
        for tool in &config.tools {
            let route = config
                .route_of(tool)
                .map(|(proxy, route)| Route::new(proxy, route));
            let (list, name) = match (&tool.source, &tool.proxy) {
                (Some(source), _) => (&mut offered.by_source, source),
                (None, Some(proxy)) => (&mut offered.by_proxy, proxy),
                (None, None) => continue,
            };
            Arc::make_mut(list.entry(name.to_string()).or_default()).push(Tool {
                settings: tool.clone(),
                route,
            });
        }
        offered
    }
}
