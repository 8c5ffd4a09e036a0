//! A worker's handlers, and the state that it keeps for each. A configuration reload replaces the list atomically.
//!
//! After a reload, running jobs finish with the old settings. Claimed jobs that have not started return to the queue,
//! and are claimed again with the new settings.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use hookgate_base::condition::HoldWhen;
use hookgate_base::locked;
use hookgate_store::handler_state::hangs::Hangs;
use hookgate_store::registry::RoutingTable;
use hookgate_store::sql::queue::unserved::GRACE_PERIOD;
use hookgate_store::sql::queue::workers::Registration;

use crate::Worker;
use crate::attempt::OpenBatches;
use crate::attempt::payload::MAX_CLAIMS_WITH_PAYLOAD;
use crate::handler::{Approval, Delivery, Handler, HandlerKind};
use crate::limits::slots::Slots;
use crate::recovery::stall::Stages;
use crate::schedule::claim_request::Schedule;

/// How many jobs of a handler are prepared for batches at once. It bounds the scripts and queries that this may take.
const MAX_PREPARING_JOBS: usize = 16;

/// A handler that this worker runs.
#[derive(Debug)]
pub struct ActiveHandler {
    pub(crate) handler: Handler,
    pub slots: Slots,
    /// If the handler takes batches, `slots` limits those. A job needs one of these slots while it is prepared for a batch.
    pub(crate) preparing: Option<Slots>,
    pub(crate) batches: OpenBatches,
    /// What the handler's running jobs are doing, for the report of a stalled worker.
    pub(crate) stages: Stages,
    pub(crate) schedule: Mutex<Schedule>,
    /// Limits the slots of event types that time out.
    pub(crate) hangs: Mutex<Hangs>,
    /// The handler's last success in this process.
    pub(crate) succeeded_at: Mutex<Option<Instant>>,
    /// Set while no older job of this handler is waiting, so that a new job may be claimed eagerly. A search that leaves
    /// no due job behind sets it to the registry's generation. It is cleared when the handler is full, or left out of a
    /// search. Free slots are counted under this lock, so that a search and an eager claim don't both take them.
    pub(crate) caught_up: Mutex<Option<i64>>,
    /// Several requests from pull workers may be waiting for jobs. Only the request that holds this lock keeps
    /// searching the database.
    pub(crate) pull_turn: tokio::sync::Mutex<()>,
    /// When a pull worker last asked for this handler's jobs.
    pub(crate) pulled_at: Mutex<Option<Instant>>,
    /// Set when a reload removes or replaces this handler. Its claimed jobs are then requeued instead of started.
    pub(crate) is_replaced: AtomicBool,
    /// The `hold_when` of the configuration that is active in the database, if this process's own differs from it.
    active_hold_condition: Mutex<Option<Arc<HoldWhen>>>,
}

impl ActiveHandler {
    /// Creates a handler's state. If a reload changed the handler's settings, `before` is its previous state.
    pub(crate) fn new(handler: Handler, shares: [u32; 3], before: Option<&Self>) -> Self {
        let batch_size = handler
            .batching
            .as_ref()
            .map(|batching| batching.limits.events);
        let mut slots = Slots::new(handler.concurrency, before.map(|before| &before.slots))
            .with_slow_start(!handler.responds);
        if let Some(batch_size) = batch_size {
            slots = slots.shared_by(batch_size, handler.per_tenant.concurrency);
        }
        Self {
            slots,
            preparing: batch_size.map(|_| Slots::new(MAX_PREPARING_JOBS, None)),
            batches: OpenBatches::default(),
            hangs: Mutex::new(Hangs::new(handler.concurrency, handler.timeout)),
            handler,
            stages: Stages::default(),
            schedule: Mutex::new(Schedule::new(shares)),
            succeeded_at: Mutex::default(),
            caught_up: Mutex::default(),
            pull_turn: tokio::sync::Mutex::default(),
            pulled_at: Mutex::default(),
            is_replaced: AtomicBool::new(false),
            active_hold_condition: Mutex::default(),
        }
    }

    /// Records the `hold_when` that is active. Every search does this before it claims.
    pub(crate) fn refresh_hold_condition(&self, table: &RoutingTable) {
        let active_condition = table.hold_when(&self.handler.name);
        *locked(&self.active_hold_condition) =
            active_condition.filter(|when| self.handler.hold_when.as_ref() != Some(&**when));
    }

    /// Applies the `hold_when` that is active, so that a process with an outdated file runs nothing unapproved.
    pub(crate) fn apply_hold_condition(&self, delivery: Delivery) -> Delivery {
        let when = locked(&self.active_hold_condition).clone();
        delivery.held_under(when.as_deref())
    }

    /// Whether workers outside of the gateway run the handler's jobs.
    pub(crate) fn is_pulled(&self) -> bool {
        self.handler.kind == HandlerKind::Pull
    }

    /// Whether the handler has a worker: either this process, or a pull worker that requested jobs recently.
    pub(crate) fn has_worker(&self) -> bool {
        !self.is_pulled() || locked(&self.pulled_at).is_some_and(|at| at.elapsed() < GRACE_PERIOD)
    }

    /// How many more claims this process may make for the handler, including prefetched claims, which wait for a free
    /// slot. The allowance for prefetching is divided by `handlers`, the worker's number of handlers.
    pub fn free_slots(&self, handlers: usize) -> usize {
        if self.is_pulled() {
            return 0;
        }
        let free = self.slots.free(self.prefetch_limit(handlers));
        if self.handler.batching.is_some() {
            free.min(MAX_CLAIMS_WITH_PAYLOAD)
        } else {
            free
        }
    }

    /// Returns [`Self::free_slots`] for a search, and stops eager claims so that they don't take the same slots.
    ///
    /// Eager claims go on if the handler has room and prefetches. An extra claim then waits only briefly, and a busy
    /// worker searches so often that eager claims would otherwise never begin.
    pub(crate) fn slots_for_search(&self, handlers: usize) -> usize {
        let mut caught_up = locked(&self.caught_up);
        let free = self.free_slots(handlers);
        if free == 0 || self.prefetch_limit(handlers) == 0 {
            *caught_up = None;
        }
        free
    }

    /// Leaves new jobs to the searches, until one of those has caught up again.
    pub(crate) fn stop_eager_claims(&self) {
        *locked(&self.caught_up) = None;
    }

    /// How many claims to prefetch. A handler with a shared limit prefetches nothing: its jobs count towards that when
    /// they are claimed, so they must start at once. Nor does a forward with `hold`: after a crash, each of its claimed
    /// commands waits for an operator, even if it was never sent.
    pub(crate) fn prefetch_limit(&self, handlers: usize) -> usize {
        let handler = &self.handler;
        if handler.has_shared_limit()
            || handler.per_tenant.rate.is_some()
            || handler.approval == Approval::ButCommands
        {
            0
        } else {
            self.slots.prefetch_limit(handlers)
        }
    }
}

/// The handlers of this process, and the configuration that they come from.
#[derive(Debug, Default)]
pub struct HandlerList {
    pub all: Vec<Arc<ActiveHandler>>,
    by_name: HashMap<Arc<str>, Arc<ActiveHandler>>,
    release: i64,
    config_hash: String,
}

impl HandlerList {
    pub(crate) fn named(&self, name: &str) -> Option<&Arc<ActiveHandler>> {
        self.by_name.get(name)
    }
}

impl Worker {
    /// Builds the row that registers this worker in the database.
    pub(crate) fn introduction(&self) -> Registration {
        let list = self.handlers.load();
        self.registration_with(self.handler_names(), list.release, list.config_hash.clone())
    }

    /// The names of the handlers that this process serves. A pull handler counts only if a worker polled it recently.
    pub fn handler_names(&self) -> Vec<String> {
        let list = self.handlers.load();
        list.all
            .iter()
            .filter(|active| active.has_worker())
            .map(|active| active.handler.name.to_string())
            .collect()
    }

    /// Builds the row that registers this worker in the database, with the given handlers and configuration.
    pub fn registration_with(
        &self,
        handlers: Vec<String>,
        release: i64,
        config_hash: String,
    ) -> Registration {
        let host = rustix::system::uname()
            .nodename()
            .to_string_lossy()
            .into_owned();
        Registration {
            id: self.id,
            host,
            release,
            config_hash,
            handlers,
        }
    }

    /// Replaces the list of handlers. Existing handlers that are not in `changed` keep their state.
    pub fn set_handlers(
        &self,
        handlers: Vec<Handler>,
        changed: &BTreeSet<String>,
        release: i64,
        config_hash: String,
    ) {
        let before = self.handlers.load_full();
        let mut former: HashMap<&str, _> = before
            .all
            .iter()
            .map(|active| (&*active.handler.name, active))
            .collect();
        let mut replaced = Vec::new();
        let mut all = Vec::with_capacity(handlers.len());
        for handler in handlers {
            if let Some(breaker) = &handler.breaker {
                self.breakers.watch(breaker);
            }
            match former.remove(&*handler.name) {
                Some(same) if !changed.contains(&*handler.name) => all.push(Arc::clone(same)),
                old => {
                    replaced.extend(old);
                    let new =
                        ActiveHandler::new(handler, self.settings.shares, old.map(Arc::as_ref));
                    all.push(Arc::new(new));
                }
            }
        }

        let by_name = all
            .iter()
            .map(|active| (Arc::clone(&active.handler.name), Arc::clone(active)))
            .collect();
        let list = Arc::new(HandlerList {
            all,
            by_name,
            release,
            config_hash,
        });
        self.handlers.store(list);

        // What is left in `former` has been removed from the configuration.
        for old in replaced.into_iter().chain(former.into_values()) {
            old.is_replaced.store(true, Ordering::Release);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::handler::{Context, Named, Raw, on};
    use crate::internal::*;

    #[test]
    fn forward_that_holds_repeated_commands_prefetches_nothing() {
        let prefetch_limit = |named: Named| {
            let handler = named.run(async |_: Raw, _: &mut Context| Ok(()));
            let active = ActiveHandler::new(handler, [1; 3], None);
            (0..100).for_each(|_| active.slots.record_run(Duration::from_millis(1)));
            active.prefetch_limit(1)
        };
        let named = || on("api", &["*"]).name("billing");

        assert!(prefetch_limit(named()) > 0);
        assert_eq!(prefetch_limit(named().hold_but_commands()), 0);
    }
}
