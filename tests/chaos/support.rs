//! The helpers from `tests/it/support` that the soak test needs.

#[path = "../it/support/gateway.rs"]
#[allow(dead_code)]
pub(crate) mod gateway;

pub(crate) use hookgate_testkit::postgres;
