//! The state that a worker keeps for one handler. `handler_list.rs` has the list of all handlers.

use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use super::claim_request::Schedule;
use super::slots::Slots;
use super::stall::Stages;
use crate::handler::{Handler, HandlerKind};
use crate::lock::locked;
use crate::store::unserved::TOLERATED;

/// A handler that this worker runs.
#[derive(Debug)]
pub(super) struct ActiveHandler {
    pub(super) handler: Handler,
    pub(super) slots: Slots,
    pub(super) stages: Stages,
    pub(super) schedule: Mutex<Schedule>,
    /// Several requests from pull workers may be waiting for jobs. Only the request that holds this lock keeps
    /// searching the database.
    pub(super) pull_turn: tokio::sync::Mutex<()>,
    /// When a pull worker last asked for this handler's jobs.
    pub(super) pulled_at: Mutex<Option<Instant>>,
    /// Set when a reload removes or replaces this handler. Its claimed jobs are then requeued instead of started.
    pub(super) is_replaced: AtomicBool,
}

impl ActiveHandler {
    /// Creates a handler's state. If a reload changed the handler's settings, `before` is its previous state.
    pub(super) fn new(handler: Handler, shares: [u32; 3], before: Option<&Self>) -> Self {
        Self {
            slots: Slots::new(handler.concurrency, before.map(|before| &before.slots)),
            handler,
            stages: Stages::default(),
            schedule: Mutex::new(Schedule::new(shares)),
            pull_turn: tokio::sync::Mutex::default(),
            pulled_at: Mutex::default(),
            is_replaced: AtomicBool::new(false),
        }
    }

    /// Whether workers outside of the gateway run the handler's jobs.
    pub(super) fn is_pulled(&self) -> bool {
        self.handler.kind == HandlerKind::Pull
    }

    /// Whether the handler has a worker: either this process, or a pull worker that requested jobs recently.
    pub(super) fn has_worker(&self) -> bool {
        !self.is_pulled() || locked(&self.pulled_at).is_some_and(|at| at.elapsed() < TOLERATED)
    }

    /// How many more claims this process may make for the handler, including prefetched claims, which wait for a free
    /// slot. The allowance for prefetching is divided by `handlers`, the worker's number of handlers. A handler with a
    /// rate limit prefetches nothing: its jobs use up the rate when they are claimed, so they must start at once.
    pub(super) fn free_slots(&self, handlers: usize) -> usize {
        let ahead = if self.handler.limit().is_some() { 0 } else { self.slots.ahead(handlers) };
        if self.is_pulled() { 0 } else { self.slots.free(ahead) }
    }
}
