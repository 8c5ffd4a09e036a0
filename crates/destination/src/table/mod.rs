//! Writes each event as a row of a table, in any Postgres.
//!
//! Guarantees:
//!
//! - An event is done when its row is committed.
//! - The downstream key is unique in the table, so no retry adds a second row. A forced replay rewrites the row.
//! - `body` has the bytes. `payload` has them as `jsonb`, or is null if Postgres can't hold them so.
//! - Nothing of the gateway's own database settings applies, and `outbound` does.

#[cfg(feature = "table")]
mod client;
#[cfg(feature = "table")]
mod failure;
#[cfg(feature = "table")]
mod row;
#[cfg(feature = "table")]
mod sql;
#[cfg(feature = "table")]
mod writer;

use std::time::Duration;

use hookgate_config::kinds;

use super::Kind;

pub(super) const KIND: Kind = Kind {
    rules: kinds::table::RULES,
    // The table knows a key as long as it has the row.
    key_ttl: Duration::MAX,
    auth_is_header: false,
    routes: &["key"],
    feature: "table",
    #[cfg(feature = "table")]
    open: Some(client::open),
    #[cfg(not(feature = "table"))]
    open: None,
};
