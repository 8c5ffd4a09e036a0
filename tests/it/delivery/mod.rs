//! The integration tests of handlers and the engine that runs them.

mod batch_handlers;
mod batches;
mod deliver;
mod effects;
mod expired_interactions;
mod fetch;
mod handler;
mod limits;
mod lock_order;
pub(crate) mod order;
mod shutdown;
mod unchanged;
