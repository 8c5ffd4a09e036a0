//! Lists *runs*. A service or an agent can label its requests with the name of a task, and a run is all requests that
//! have the same label.

pub mod api;
pub mod routes;
mod sql;
