//! Checks that an HTTP service carries out a repeated request once.
//!
//! A [`Scenario`] describes a request and where the service's records can be counted. Its checks send the request
//! again, twice at once, with another body, and after a lost answer. Each check then compares the records. A [`Mock`]
//! implements the contract of [`hookgate_idempotency`] in memory, for clients whose service does not exist yet.
//!
//! The commands `hookgate probe` and `hookgate mock` are built on this crate.

mod checks;
mod client;
mod connection;
mod duration;
mod exchange;
mod headers;
mod intent;
mod junit;
mod mock;
mod plan;
mod refused;
mod report;
mod scenario;
mod secrets;
mod state;
mod target;
mod template;
mod trouble;
mod written;

pub use mock::{Call, Mock, Routes};
pub use refused::Refused;
pub use report::{Check, Finding, Outcome, Report};
pub use scenario::{Scenario, Surroundings};
pub use trouble::Trouble;
