//! Says whether webhooks flow and what needs attention, to people and to health checks.

pub(crate) mod api;
mod cli;
pub mod health;
pub(crate) mod routes;

use super::{Command, Feature};

pub(super) const FEATURE: Feature = Feature { routes: routes::table, commands: &[Command::of::<cli::Args>()] };
