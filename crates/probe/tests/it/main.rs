//! Integration tests that run the probe against local services, most of which have deliberate bugs.

mod client;
mod examples;
mod mock;
mod refusals;
mod service;
mod support;
