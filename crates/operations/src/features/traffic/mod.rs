//! Counts deliveries, attempts and unfinished jobs.

pub(crate) mod api;
mod page;
mod routes;
pub(crate) mod sql;
pub(crate) mod sums;

use super::Feature;

pub(super) const FEATURE: Feature = Feature {
    routes: routes::table,
    commands: &[],
};
