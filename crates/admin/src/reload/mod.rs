//! Reloads a running gateway's configuration.

pub mod api;
pub(crate) mod routes;
