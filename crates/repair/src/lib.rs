//! Gets back the events that never arrived: compares a provider's list of events with the receipts, and has the missing
//! ones sent again, or fetches them.
//!
//! Promise: an event stays missing until it has a receipt, was erased, or is reported in a gap. Its state is in rows,
//! so any gateway can go on after a crash, and more gateways or restarts do not multiply the requests to the provider.
//!
//! Each step calls the next: `scheduler` → `turn` → `compare` and `recover`, which learn the endpoints from `survey`.
//! Their decisions are in `window`, `ties`, `ways` and `endpoint`.

#![allow(missing_docs, reason = "most items are public only to the other crates")]

#[macro_use(module_path)]
extern crate hookgate_base;

pub mod api;
pub mod client;
mod compare;
pub mod endpoint;
mod open;
pub mod providers;
mod recover;
mod relist;
pub mod report;
pub mod scheduler;
mod sql;
pub mod state;
mod survey;
mod target;
mod ties;
mod timestamp;
mod turn;
mod unlisted;
mod ways;
mod window;

pub use open::{PacedApi, check, open};
