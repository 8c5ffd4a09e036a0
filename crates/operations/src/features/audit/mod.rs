//! Lists what operators changed.

mod api;
mod cli;
mod routes;
mod sql;

use super::{Command, Feature};

pub(super) const FEATURE: Feature = Feature {
    routes: routes::table,
    commands: &[Command::of::<cli::Args>()],
};
