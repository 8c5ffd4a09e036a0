//! The requests and responses of `/breakers`.

use std::collections::BTreeSet;

use hookgate_api::RequestBody;
use hookgate_base::states;
use hookgate_store::sql::search::Stamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::FromRow;

states! {
    /// The state of a circuit breaker.
    enum BreakerState {
        Closed = "closed",
        Open = "open",
        HalfOpen = "half_open",
    }
}

/// The breaker of a forward or a dependency that has failed at least once, or that an operator has opened.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, FromRow, JsonSchema)]
pub struct Breaker {
    pub name: String,
    /// The breaker's state: `closed`, `open` or `half_open`. While it is half open, one worker tests whether the
    /// destination has recovered.
    pub state: BreakerState,
    /// The number of consecutive failures. Counting stops when the breaker opens.
    pub failures: i32,
    /// How many times the breaker has opened since it was last closed.
    pub(crate) openings: i32,
    pub opened_at: Option<Stamp>,
    /// When the next job may probe the destination.
    pub open_until: Option<Stamp>,
    pub(crate) closed_at: Option<Stamp>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BreakerRequest {
    /// A name from GET /api/v1/breakers, or an origin (scheme, host and port) to select all forwards to that origin.
    pub name: String,
    /// How long the breaker stays open: 1s to 30d, 10m by default. Omit it when closing a breaker.
    pub r#for: Option<String>,
}

impl RequestBody for BreakerRequest {
    const EXAMPLE: &'static str = r#"{"name": "https://app.example.com:443"}"#;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct BreakerChange {
    pub name: String,
    pub state: BreakerState,
    pub open_until: Option<Stamp>,
    /// Every breaker that was opened or closed. One host can have several.
    pub breakers: BTreeSet<String>,
}
