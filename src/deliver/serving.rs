//! The list of a worker's handlers. A configuration reload replaces the list atomically. For the state of a single
//! handler, see `served.rs`.
//!
//! After a reload, running jobs finish with the old settings. Claimed jobs that have not started return to the queue,
//! and are claimed again with the new settings.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Worker;
use super::served::Served;
use crate::handler::Handler;
use crate::store::workers::Introduction;

/// The handlers of this process, and the configuration that they come from.
#[derive(Debug)]
pub(crate) struct Serving {
    pub(super) served: Vec<Arc<Served>>,
    release: i64,
    config_hash: String,
}

impl Serving {
    pub(super) fn new(served: Vec<Arc<Served>>, release: i64, config_hash: String) -> Self {
        Self { served, release, config_hash }
    }
}

impl Worker {
    pub(super) fn serving(&self) -> Arc<Serving> {
        self.serving.load_full()
    }

    /// Builds the row that registers this worker in the database.
    pub(super) fn introduction(&self) -> Introduction {
        let serving = self.serving();
        self.introduction_of(self.attended(), serving.release, serving.config_hash.clone())
    }

    /// The names of the handlers that this process serves. A pull handler counts only if a worker polled it recently.
    pub(super) fn attended(&self) -> Vec<String> {
        let serving = self.serving();
        let attended = serving.served.iter().filter(|served| served.is_attended());
        attended.map(|served| served.handler.name.to_string()).collect()
    }

    /// Builds the row that registers this worker in the database, with the given handlers and configuration.
    pub(crate) fn introduction_of(&self, handlers: Vec<String>, release: i64, config_hash: String) -> Introduction {
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        Introduction { id: self.id, host, release, config_hash, handlers }
    }

    /// Replaces the list of handlers. Existing handlers that are not in `changed` keep their state.
    pub(crate) fn serve(&self, handlers: Vec<Handler>, changed: &BTreeSet<String>, release: i64, config_hash: String) {
        let (before, count, shares) = (self.serving(), handlers.len(), self.settings.shares);
        let served = handlers.into_iter().map(|handler| {
            let name = Arc::clone(&handler.name);
            match before.served.iter().find(|served| served.handler.name == name) {
                Some(same) if !changed.contains(&*name) => Arc::clone(same),
                Some(other) => Arc::new(other.followed_by(handler, shares, count)),
                None => Arc::new(Served::new(handler, shares, count)),
            }
        });
        let served: Vec<Arc<Served>> = served.collect();
        served.iter().filter_map(|served| served.handler.breaker.as_ref()).for_each(|name| self.breakers.watch(name));
        let stays = |old: &Arc<Served>| served.iter().any(|served| Arc::ptr_eq(served, old));
        let over: Vec<_> = before.served.iter().filter(|old| !stays(old)).collect();
        self.serving.store(Arc::new(Serving::new(served, release, config_hash)));
        over.into_iter().for_each(|old| old.end());
        self.wake.poke_local();
    }
}
