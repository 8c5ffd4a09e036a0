//! Lists the commands that name the same task.

pub mod api;
pub mod routes;
mod sql;
