//! The integration tests of handlers and the engine that runs them.

mod batches;
mod deliver;
mod effects;
mod fetch;
mod handler;
mod limits;
mod lock_order;
mod many_at_once;
mod order;
mod shutdown;
