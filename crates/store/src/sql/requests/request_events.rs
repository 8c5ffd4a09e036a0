//! The column `deliveries.batch`, which describes each event of a request that is a batch. The delivery's own columns
//! describe only the first.

use serde::{Deserialize, Serialize};

/// One event of a batch. SQL reads these members by name, and an erasure removes `key`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RequestEvent {
    pub id: Option<String>,
    #[serde(rename = "type")]
    pub event_type: Option<String>,
    pub key: Option<String>,
    pub version: Option<i64>,
    /// The JSON pointer to the event in the request's document.
    pub pointer: Option<String>,
    /// The subscriptions whose condition filtered the event out.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub filtered: Vec<i32>,
}

/// The column's value.
pub type RequestEvents = sqlx::types::Json<Vec<RequestEvent>>;

/// Returns the event with this index, or `None` if the request is no batch.
pub fn nth(batch: Option<&RequestEvents>, event: i32) -> Option<&RequestEvent> {
    batch?.get(usize::try_from(event).ok()?)
}
