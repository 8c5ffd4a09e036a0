//! The integration tests of the way in: what is verified, recorded and answered.

#![allow(clippy::unwrap_used, reason = "a panic just fails the test")]

mod clock;
mod commands;
mod faults;
mod filters;
mod pairing;
mod publishing;
mod receive;
mod record;
mod respond;

use hookgate_test_support as support;
