//! Counts deliveries, attempts and unfinished jobs.

pub(crate) mod api;
mod routes;
pub(crate) mod sql;

use super::Feature;

pub(super) const FEATURE: Feature = Feature { routes: routes::table, commands: &[] };
