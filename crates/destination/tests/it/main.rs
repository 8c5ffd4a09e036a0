//! The integration tests of forwards, and of each kind of destination against its real server.

#![allow(clippy::unwrap_used, reason = "a panic just fails the test")]

mod destinations;
mod forwards;

use hookgate_test_support as support;
