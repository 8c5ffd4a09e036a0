//! Searches deliveries, and shows one with its jobs, attempts and history.

pub(crate) mod cli;
pub(crate) mod contents;
pub(crate) mod export;
pub(crate) mod jobs;
pub(crate) mod jobs_sql;
pub(crate) mod late;
pub(crate) mod late_sql;
pub(crate) mod routes;
pub(crate) mod sql;
pub(crate) mod timeline;

use super::{Command, Feature};

pub(super) const FEATURE: Feature = Feature { routes: routes::table, commands: &[Command::of::<cli::Command>()] };
