//! Lists what operators changed.

pub mod api;
pub(crate) mod routes;
mod sql;
