//! Offers `[[tool]]`s to agents, over the Model Context Protocol's streamable HTTP.
//!
//! Promise: a call takes effect once, however often it is sent. It becomes the HTTP request that a program would have
//! sent, and goes through the same router, so authentication, limits and keys have no second implementation here.
//!
//! Nothing is kept between requests, so any gateway can answer any of them, in every version of the protocol.
//!
//! Each step calls the next: `endpoint` → `server` → `arguments` → `key` → `command` → `outcome`.

mod arguments;
mod command;
mod endpoint;
mod key;
mod outcome;
mod server;

use std::collections::HashMap;
use std::sync::Arc;

use arc_swap::ArcSwap;

use crate::config::{Settings, ToolSettings};
pub(crate) use endpoint::beside_sources;

/// The headers in which an agent's program names its task and step.
pub(crate) const TASK: &str = "hookgate-task";
pub(crate) const STEP: &str = "hookgate-step";

/// The tools of the file, by their source. A reload replaces them.
#[derive(Debug, Default)]
pub(crate) struct Tools(ArcSwap<HashMap<String, Arc<Vec<ToolSettings>>>>);

impl Tools {
    pub(crate) fn new(config: &Settings) -> Self {
        let tools = Self::default();
        tools.replace(config);
        tools
    }

    pub(crate) fn replace(&self, config: &Settings) {
        let mut all: HashMap<String, Arc<Vec<ToolSettings>>> = HashMap::new();
        for tool in &config.tools {
            if let Some(source) = &tool.source {
                Arc::make_mut(all.entry(source.to_string()).or_default()).push(tool.clone());
            }
        }
        self.0.store(Arc::new(all));
    }

    fn of_source(&self, name: &str) -> Option<Arc<Vec<ToolSettings>>> {
        self.0.load().get(name).cloned()
    }
}
