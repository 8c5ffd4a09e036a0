//! Lists refused requests, and releases them from the quarantine.

pub(crate) mod cli;
pub(crate) mod recent;
pub(crate) mod routes;
pub(crate) mod sql;

use super::{Command, Feature};

pub(super) const FEATURE: Feature = Feature { routes: routes::table, commands: &[Command::of::<cli::Args>()] };
