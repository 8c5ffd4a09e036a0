//! The requests and responses of `/sources/{name}/samples` and `/sources/{name}/test-events`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::api::RequestBody;

/// An event as the source's provider would send it.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct EventSample {
    /// The event's type. Empty if the provider's events have none.
    pub(super) event: String,
    /// If the provider sends the source's secret in the body, `{{secret}}` stands for it.
    pub(super) body: String,
}

/// A test event. Real handlers run it.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct TestEventRequest {
    /// The event's type, which chooses the sample. If the provider has the type in the body, `body` decides it.
    pub(super) event: String,
    /// The body, instead of the sample's.
    pub(super) body: Option<String>,
}

impl RequestBody for TestEventRequest {
    const EXAMPLE: &'static str = r#"{"event": "invoice.paid"}"#;
}

/// A test event that was recorded.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct TestEvent {
    pub(super) delivery: Uuid,
    /// What a webhook would have been told, such as `accepted`, `filtered` or `unhandled`.
    pub(super) status: String,
}
