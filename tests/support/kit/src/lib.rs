//! Servers that the tests of several crates need: Postgres, and S3.

#![allow(missing_docs, clippy::unwrap_used, reason = "only tests use it")]

mod build_folder;
pub mod ports;
pub mod postgres;
pub mod s3;
pub mod skipped;
pub mod tunnel;

pub use build_folder::build_folder;
