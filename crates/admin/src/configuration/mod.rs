//! Shows the configuration in force, and confirms a shorter retention.

pub mod api;
pub(crate) mod routes;
