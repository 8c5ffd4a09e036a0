//! Lists refused requests, and releases them from the quarantine.

pub mod api;
pub mod routes;
mod search;
mod sql;
