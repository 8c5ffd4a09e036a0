//! Gets back the events that never arrived: compares a provider's list of events with the receipts, and has the missing
//! ones sent again, or fetches them.
//!
//! Promise: an event stays missing until it has a receipt, was erased, or is reported in a gap. Its state is in rows,
//! so any gateway can go on after a crash, and more gateways or restarts do not multiply the requests to the provider.
//!
//! Each step calls the next: `scheduler` → `turn` → `compare` → `sift`, and `recover` → `attempt`. They learn the
//! webhooks from `survey`, which keeps their `history`. Their decisions are in `meant`, `owners`, `window`, `ties` and `ways`.

#![allow(
    missing_docs,
    reason = "most items are public only to the other crates"
)]

#[macro_use(module_path)]
extern crate hookgate_base;

pub mod api;
mod attempt;
pub mod client;
mod compare;
pub mod endpoint;
pub mod history;
mod meant;
mod open;
mod owners;
pub mod providers;
mod recover;
mod relist;
pub mod report;
pub mod scheduler;
mod sift;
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
