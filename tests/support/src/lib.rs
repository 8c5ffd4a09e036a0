//! A gateway under test, and all that surrounds it: senders, destinations, providers and faults of the network.
//!
//! This crate depends on `hookgate`, so it is for integration tests. Unit tests use `hookgate-testkit` alone.

#![allow(
    missing_docs,
    clippy::unwrap_used,
    clippy::new_without_default,
    reason = "only tests use it"
)]

pub mod aws;
pub mod batch;
pub mod built;
pub mod daemon;
pub mod days;
pub mod destination;
pub mod endpoints;
pub mod eventually;
pub mod gateway;
pub mod kafka;
pub mod key_host;
pub mod log;
pub mod lost_answer;
pub mod metric;
pub mod moving;
pub mod nats_identities;
pub mod one_forward;
pub mod operator;
pub mod pgbouncer;
pub mod plans;
pub mod process;
pub mod providers;
pub mod proxy;
pub mod puppet;
mod python;
pub mod rabbitmq;
pub mod rows;
pub mod scripted;
pub mod sealing;
pub mod server;
pub mod site;
pub mod told;
pub mod wire;
pub mod witness;
pub mod work;

use std::path::Path;

pub use hookgate_testkit::{ports, postgres, s3, skipped, tunnel};

/// The password or token with which forwards log in. Nothing may show it.
pub const SECRET: &str = "s3cret-of-ours";

/// The top folder of the repository.
pub fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .expect("the folder above tests/support")
}
