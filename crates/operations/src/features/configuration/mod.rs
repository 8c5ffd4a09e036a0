//! Shows the configuration in force, and confirms a shorter retention.

pub(crate) mod api;
mod cli;
mod routes;

use super::{Command, Feature};

pub(super) const FEATURE: Feature = Feature {
    routes: routes::table,
    commands: &[Command::of::<cli::Command>()],
};
