//! The integration tests, which use real Postgres, HTTP and processes. They share one binary, because linking takes
//! most of the build time.

// `unwrap` is fine in tests, where a panic just fails the test.
#![allow(clippy::unwrap_used)]

mod admin;
mod archiving;
mod audit;
mod batches;
mod ceilings;
mod certain_failures;
mod cli;
mod clock;
mod commands;
mod config;
mod connection_strings;
mod deliver;
mod dependency_lines;
mod destinations;
mod edge;
mod effects;
mod embedded;
mod embedding;
mod endpoints;
mod env_file;
mod erase;
mod events;
mod examples;
mod faults;
mod filters;
mod find;
mod forwards;
mod handler;
mod hosting;
mod idle;
mod in_force;
mod incidents;
mod layers;
mod leftovers;
mod legal_holds;
mod limits;
mod lock_order;
mod maintenance;
mod many_at_once;
#[cfg(feature = "mcp")]
mod mcp;
mod migrations;
mod monitoring;
mod order;
mod pairing;
mod pooler;
mod promises;
mod proxy;
mod proxy_keys;
mod public_types;
mod publishing;
mod pull;
mod quarantine;
mod receive;
mod record;
mod reload;
mod repair;
mod replay;
mod replays;
mod replicated;
mod respond;
mod sent;
mod service;
mod several_gateways;
mod shutdown;
mod sign_in;
mod smoke;
mod starting;
mod steering;
mod support;
mod tenants;
mod traces;
