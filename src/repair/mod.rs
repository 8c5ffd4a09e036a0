//! Gets back the events that never arrived: compares a provider's list of events with the receipts, and has the
//! missing ones sent again, or fetches them.

pub(crate) mod api;
pub(crate) mod client;
mod jwt;
pub(crate) mod endpoint;
mod open;
pub(crate) mod providers;
mod relist;
mod rules;
pub(crate) mod state;
mod timestamp;

pub(crate) use open::open;
