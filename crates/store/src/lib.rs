//! The database: connections, migrations, the states of a job, and all SQL that locks jobs or lanes.

#![allow(missing_docs, reason = "most items are public only to the other crates")]

#[macro_use(module_path)]
extern crate hookgate_base;

pub mod breaker;
pub mod database;
pub mod endpoint;
pub mod envelope;
pub mod hashes;
pub mod job;
pub mod lookout;
pub mod new_job;
pub mod outage;
pub mod registry;
pub mod sql;
pub mod wake;
