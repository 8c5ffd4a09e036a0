//! Lists circuit breakers for the operator API.

use schemars::JsonSchema;
use serde::Serialize;
use sqlx::{FromRow, PgConnection};

use crate::store::search::Stamp;

/// The breaker of a forward or a dependency that has failed at least once, or that an operator has opened.
#[derive(Debug, Clone, PartialEq, Serialize, FromRow, JsonSchema)]
#[schemars(rename = "Breaker")]
pub(crate) struct BreakerRow {
    pub(crate) name: String,
    /// The breaker's state: `closed`, `open` or `half_open`. While it is half open, one worker tests whether the
    /// destination has recovered.
    pub(crate) state: String,
    /// The number of consecutive failures. Counting stops when the breaker opens.
    pub(crate) failures: i32,
    /// How many times the breaker has opened since it was last closed.
    pub(crate) openings: i32,
    pub(crate) opened_at: Option<Stamp>,
    /// When the next job may probe the destination.
    pub(crate) open_until: Option<Stamp>,
    pub(crate) closed_at: Option<Stamp>,
}

/// Lists up to 1,000 breakers, sorted by name, with closed breakers last.
pub(crate) async fn all(conn: &mut PgConnection) -> sqlx::Result<Vec<BreakerRow>> {
    sqlx::query_as(
        "select name, state, failures, openings, opened_at, open_until, closed_at
           from hookgate.breakers order by state = 'closed', name limit 1000",
    )
    .fetch_all(conn)
    .await
}
