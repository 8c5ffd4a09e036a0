//! Integration tests that run the probe against local services, most of which have deliberate bugs.

mod client;
mod examples;
mod invalid_scenarios;
mod mock;
mod service;
mod support;
