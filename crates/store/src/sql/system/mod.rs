//! Postgres itself: sessions, the schema, replication, restores and the clock. Also the shared poll for background work.

pub mod clock_corrections;
pub mod conversions;
pub mod database_copy;
pub mod replication;
pub mod restore_counters;
pub(crate) mod schema;
pub mod session;
pub(crate) mod work_flags;
