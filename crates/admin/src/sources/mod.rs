//! Shows sources, and pairs them with providers that send the secret themselves.

pub mod api;
pub(crate) mod routes;
mod sql;
