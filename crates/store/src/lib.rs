//! The database: connections, migrations, the registry, the states of a job, and the SQL that locks jobs or lanes.
//!
//! Promises:
//!
//! - A write that ends an attempt checks the claim's token. A worker that has lost its claim changes nothing.
//! - Rows are locked in one order: `dead`, then `lanes` (sorted), then `jobs`.
//! - A function in `sql` runs in its caller's transaction. The caller says what commits together.
//! - `job`, `breaker` and `handler_state` decide with pure functions, which read no clock and no database.
//! - Each new connection finds the primary of that moment. A database that has gone back in time is noticed before a
//!   request is recorded or a job is claimed.

#![allow(
    missing_docs,
    rustdoc::private_intra_doc_links,
    reason = "most items are public only to the other crates"
)]

pub mod breaker;
pub mod database;
pub mod endpoint;
pub mod envelope;
pub mod event_record;
pub mod handler_state;
pub mod hashes;
pub mod histogram;
pub mod job;
pub mod lease;
pub mod new_job;
pub mod object;
pub mod offer;
pub mod outage;
pub mod poller;
pub mod registry;
mod rollback;
pub mod sql;
pub mod stored_objects;
pub mod tenant;
pub mod wake;
