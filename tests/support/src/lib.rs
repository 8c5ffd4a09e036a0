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
pub mod controlled_handler;
pub mod daemon;
pub mod days;
pub mod destination;
pub mod endpoints;
pub mod eventually;
pub mod fake_dns;
pub mod gateway;
pub mod gateway_with_log;
pub mod kafka;
pub mod key_host;
pub mod log;
pub mod lost_response;
pub mod metric;
pub mod nats_identities;
pub mod one_forward;
pub mod operator;
pub mod pgbouncer;
pub mod plans;
pub mod postgres_clusters;
pub mod process;
pub mod providers;
pub mod proxy;
mod python;
pub mod rabbitmq;
pub mod raw_http;
pub mod recording_handler;
pub mod rows;
pub mod scripted_server;
pub mod sealing;
pub mod server;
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
