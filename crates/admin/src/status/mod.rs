//! Says whether webhooks flow and what needs attention, to people and to health checks.

pub mod api;
pub mod health;
pub(crate) mod routes;
mod snapshot;

pub use snapshot::Snapshot;
