//! The integration tests of the proxy, and of the tools for agents.

mod mcp;
mod proxy;
mod proxy_keys;
