//! Gives jobs to external workers, and takes their results.

mod routes;

use super::Feature;

pub(super) const FEATURE: Feature = Feature {
    routes: routes::table,
    commands: &[],
};
