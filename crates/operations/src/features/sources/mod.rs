//! Shows sources, and pairs them with providers that send the secret themselves.

pub mod api;
mod cli;
mod routes;
mod sql;

use super::{Command, Feature};

pub(super) const FEATURE: Feature = Feature {
    routes: routes::table,
    commands: &[Command::of::<cli::Command>()],
};
