//! Gets back the events that never arrived: compares a provider's list of events with the receipts, and has the
//! missing ones sent again, or fetches them.
//!
//! Each step calls the next: `scheduler` → `turn` → `compare` and `recover`, which learn the endpoints from `survey`. Their
//! decisions are in `window`, `ties`, `ways` and `endpoint`.

pub(crate) mod api;
pub(crate) mod client;
mod compare;
pub(crate) mod endpoint;
mod jwt;
mod open;
pub(crate) mod providers;
mod recover;
mod relist;
pub(crate) mod report;
mod rules;
pub(crate) mod scheduler;
mod sql;
pub(crate) mod state;
mod survey;
mod target;
mod ties;
mod timestamp;
mod turn;
mod unlisted;
mod ways;
mod window;

pub(crate) use open::{check, open};
