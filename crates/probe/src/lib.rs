//! Tests whether an HTTP service is idempotent: a repeated request must take effect only once.
//!
//! A [`Scenario`] describes a request and how to count the service's records. The checks repeat the request
//! sequentially, concurrently, with a different body, and after a lost response. Each check then compares the records.
//! A [`Mock`] is an in-memory server that behaves like [`hookgate_idempotency`], for clients whose service does not
//! exist yet.
//!
//! The commands `hookgate probe` and `hookgate mock` are built on this crate.
//!
//! The crate is not on crates.io. Depend on the repository:
//!
//! ```toml
//! [dependencies]
//! hookgate-probe = { git = "https://github.com/hookgate/hookgate" }
//! ```

mod checks;
mod client;
mod connection;
mod duration;
mod exchange;
mod handler;
mod headers;
mod junit;
mod mock;
mod placeholders;
mod plan;
mod refused;
mod report;
mod scenario;
mod secrets;
mod setting_visitor;
mod state;
mod target;
mod template;
mod trouble;

pub use mock::{Call, Mock, Routes};
pub use refused::Refused;
pub use report::{Check, Finding, Outcome, Report};
pub use scenario::{Scenario, Surroundings};
pub use trouble::Trouble;
