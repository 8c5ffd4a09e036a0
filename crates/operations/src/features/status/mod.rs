//! Says whether webhooks flow and what needs attention, to people and to health checks.

pub(crate) mod api;
mod cli;
pub mod health;
pub(crate) mod routes;
mod snapshot;

use super::{Command, Feature};
pub(crate) use snapshot::Snapshot;

pub(super) const FEATURE: Feature = Feature {
    routes: routes::table,
    commands: &[Command::of::<cli::Args>()],
};
