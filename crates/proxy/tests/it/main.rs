//! The integration tests of the proxy, and of the tools for agents.

#![allow(clippy::unwrap_used, reason = "a panic just fails the test")]

mod mcp;
mod proxy;
mod proxy_keys;

use hookgate_test_support as support;
