//! Writes verified requests to the database. This is the second half of the main path.
//!
//! Each step calls the next: `recorder` → `write` → `insert` → `outcome`. A request whose event id is already known
//! goes on to `duplicates`.

pub(crate) mod duplicates;
pub(crate) mod endpoint_ids;
mod insert;
mod outcome;
pub(crate) mod pending;
pub mod readiness;
pub mod recorder;
mod recovery;
mod repeats;
mod turns;
pub(crate) mod unacknowledged;
pub mod write;
