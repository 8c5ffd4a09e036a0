//! Servers that the tests of several crates need: Postgres, and S3.

#![allow(missing_docs, clippy::unwrap_used, reason = "only tests use it")]

pub mod ports;
pub mod postgres;
pub mod s3;
pub mod skipped;
pub mod tunnel;
