//! Lists handlers and workers, retires a handler, and moves its jobs to another.

pub(crate) mod api;
mod catch_up;
mod cli;
mod misread;
mod redrive;
pub mod rescan;
pub(crate) mod retire;
mod routes;
mod sql;

use super::{Command, Feature};

pub(super) const FEATURE: Feature = Feature {
    routes: routes::table,
    commands: &[Command::of::<cli::Command>()],
};
