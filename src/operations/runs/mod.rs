//! Lists the commands that name the same task.

pub(crate) mod cli;
pub(crate) mod routes;
pub(crate) mod sql;

use super::{Command, Feature};

pub(super) const FEATURE: Feature = Feature { routes: routes::table, commands: &[Command::of::<cli::Args>()] };
