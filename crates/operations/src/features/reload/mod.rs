//! Reloads a running gateway's configuration.

pub(crate) mod api;
mod cli;
pub(crate) mod routes;

use super::{Command, Feature};

pub(super) const FEATURE: Feature = Feature {
    routes: routes::table,
    commands: &[Command::of::<cli::Args>()],
};
