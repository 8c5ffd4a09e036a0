//! The column `deliveries.batch`, which describes each event of a request that is a batch. The delivery's own columns
//! describe only the first.

use serde::{Deserialize, Serialize};

/// One event of a batch. SQL reads these members by name, and an erasure removes `key`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct BatchEvent {
    pub(crate) id: Option<String>,
    #[serde(rename = "type")]
    pub(crate) event_type: Option<String>,
    pub(crate) key: Option<String>,
    pub(crate) version: Option<i64>,
    /// The JSON pointer to the event in the request's document.
    pub(crate) pointer: Option<String>,
    /// The subscriptions whose condition filtered the event out.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) filtered: Vec<i32>,
}

/// The column's value.
pub(crate) type BatchEvents = sqlx::types::Json<Vec<BatchEvent>>;

/// Returns the event with this index, or `None` if the request is no batch.
pub(crate) fn nth(batch: Option<&BatchEvents>, event: i32) -> Option<&BatchEvent> {
    batch?.get(usize::try_from(event).ok()?)
}
