//! Small parts that hookgate's other crates share: errors, conditions, sealing, stored headers and the rules for
//! outgoing addresses. It uses none of those crates, and runs no SQL.
//!
//! Promises:
//!
//! - `outbound` hands out only addresses that it has checked, so a changed DNS record can't lead into a private
//!   network.
//! - A sealed value opens only for the row that it was sealed for.
//! - A condition has three results. If a field is unclear, `when` lets the event run and `hold_when` holds the job.
//! - A background task that panics is restarted (`supervisor.rs`).

#![allow(
    missing_docs,
    reason = "most items are public only to the other crates"
)]

pub mod answers;
mod backoff;
pub mod batcher;
pub mod condition;
mod error;
pub mod fields;
pub mod git_ignore;
pub mod handler_protocol;
pub mod headers;
pub mod hops;
pub mod interaction;
pub mod intervals;
pub mod judge;
pub mod jwt;
pub mod late_work;
mod lock;
pub mod lookup_wait;
pub mod objects;
pub mod outbound;
pub mod percent;
pub mod private_file;
pub mod redact;
mod retry_after;
pub mod scram;
pub mod sealing;
pub mod sqlstate;
mod startup;
pub mod state_table;
mod states;
pub mod supervisor;
mod text;
pub mod unpack;

pub use backoff::Backoff;
pub use error::{Error, InvalidValue, is_pooler_error, with_causes};
pub use lock::locked;
pub use retry_after::retry_after;
pub use startup::{Stage, Startup};
pub use text::{counted, misleads, readable};
