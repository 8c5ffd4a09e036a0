//! Provides the database's time, and applies timeouts to this crate's queries.

pub mod clock;
pub mod timeouts;
