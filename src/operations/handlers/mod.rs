//! Lists handlers and workers, retires a handler, and moves its jobs to another.

pub(crate) mod cli;
pub(crate) mod lists;
pub(crate) mod redrive;
pub(crate) mod retire;
pub(crate) mod routes;
pub(crate) mod sql;

use super::{Command, Feature};

pub(super) const FEATURE: Feature = Feature { routes: routes::table, commands: &[Command::of::<cli::Command>()] };
