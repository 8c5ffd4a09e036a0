//! The list of a worker's handlers. A configuration reload replaces the list atomically. For the state of a single
//! handler, see `active_handler.rs`.
//!
//! After a reload, running jobs finish with the old settings. Claimed jobs that have not started return to the queue,
//! and are claimed again with the new settings.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Worker;
use super::active_handler::ActiveHandler;
use crate::handler::Handler;
use crate::store::workers::Introduction;

/// The handlers of this process, and the configuration that they come from.
#[derive(Debug, Default)]
pub(super) struct HandlerList {
    pub(super) all: Vec<Arc<ActiveHandler>>,
    release: i64,
    config_hash: String,
}

impl Worker {
    /// Builds the row that registers this worker in the database.
    pub(super) fn introduction(&self) -> Introduction {
        let list = self.handlers.load();
        self.introduction_of(self.handler_names(), list.release, list.config_hash.clone())
    }

    /// The names of the handlers that this process serves. A pull handler counts only if a worker polled it recently.
    pub(super) fn handler_names(&self) -> Vec<String> {
        let list = self.handlers.load();
        list.all.iter().filter(|active| active.has_worker()).map(|active| active.handler.name.to_string()).collect()
    }

    /// Builds the row that registers this worker in the database, with the given handlers and configuration.
    pub(crate) fn introduction_of(&self, handlers: Vec<String>, release: i64, config_hash: String) -> Introduction {
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        Introduction { id: self.id, host, release, config_hash, handlers }
    }

    /// Replaces the list of handlers. Existing handlers that are not in `changed` keep their state.
    pub(crate) fn set_handlers(
        &self,
        handlers: Vec<Handler>,
        changed: &BTreeSet<String>,
        release: i64,
        config_hash: String,
    ) {
        let before = self.handlers.load_full();
        let all = handlers.into_iter().map(|handler| {
            handler.breaker.iter().for_each(|name| self.breakers.watch(name));
            match before.all.iter().find(|active| active.handler.name == handler.name) {
                Some(same) if !changed.contains(&*handler.name) => Arc::clone(same),
                old => Arc::new(ActiveHandler::new(handler, self.settings.shares, old.map(Arc::as_ref))),
            }
        });
        let list = Arc::new(HandlerList { all: all.collect(), release, config_hash });
        self.handlers.store(Arc::clone(&list));
        for old in before.all.iter().filter(|old| !list.all.iter().any(|new| Arc::ptr_eq(new, old))) {
            old.is_replaced.store(true, Ordering::Release);
        }
    }
}
