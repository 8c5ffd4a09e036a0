//! Shows the active configuration, and confirms a shorter retention.

pub mod api;
pub(crate) mod routes;
