//! The integration tests of handlers and the engine that runs them.

#![allow(clippy::unwrap_used, reason = "a panic just fails the test")]

mod batches;
mod deliver;
mod effects;
mod handler;
mod limits;
mod lock_order;
mod many_at_once;
mod order;
mod shutdown;

use hookgate_test_support as support;
