//! All tests share one binary, so that it is linked once.

#![allow(clippy::unwrap_used, reason = "a test may fail here")]

mod app_store;
mod batches;
mod batches_of_providers;
mod catalogue;
mod compressed;
mod conformance;
mod custom;
mod documented;
mod explain;
mod explain_every;
mod explain_privacy;
mod facts;
mod handshakes;
mod hostile;
mod identities;
mod lanes;
mod libraries;
mod lifecycles;
mod memory_use;
mod multipart;
mod newer_formats;
mod object_versions;
mod objects;
mod payloads;
mod provider_keys;
mod records;
mod related_events;
mod repeated_keys;
mod request;
mod resigned;
mod retries;
mod rotation;
mod samples;
mod schemas;
mod scheme;
mod setup_handshakes;
mod signatures;
mod signed;
mod sweep;
mod tampering;
mod unknown_objects;
mod unsigned_bodies;
mod vectors;

#[path = "../../examples/catalogue/page/mod.rs"]
mod page;

#[path = "../../examples/vectors/runner.rs"]
mod runner;

#[path = "../../examples/vectors/secrets.rs"]
mod secrets;

#[path = "../../examples/vectors/vector.rs"]
mod vector;
