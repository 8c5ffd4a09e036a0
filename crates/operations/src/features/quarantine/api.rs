//! The requests and responses of `/refusals`.

use hookgate_base::states;
use hookgate_config::explain::Diagnosis;
use hookgate_receive::rejected::log::{Count, Refusal};
use hookgate_receive::rejected::misdirected::MisdirectedPath;
use hookgate_store::sql::search::Stamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::FromRow;
use uuid::Uuid;

use crate::api::RequestBody;
use crate::api::masking::HeaderLine;
use crate::features::deliveries::api::Body;

/// The requests that this process rejected recently. The list is kept in memory.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Refusals")]
pub struct RecentRefusals {
    /// The numbers of requests that this process has rejected since it started.
    pub(crate) counts: Vec<Count>,
    /// Rejected requests, newest first. At most 500 are kept.
    pub items: Vec<Refusal>,
    /// Paths that match no source, but received requests that look like webhooks. Paths with verified requests come
    /// first.
    #[serde(default)]
    pub(crate) paths: Vec<MisdirectedPath>,
}

/// The summary of a rejected request, as shown in lists.
#[derive(Debug, Serialize, Deserialize, FromRow, JsonSchema)]
pub(crate) struct RefusalSummary {
    pub(super) id: Uuid,
    pub(super) at: Stamp,
    pub(super) source: String,
    pub(super) reason: String,
    pub(super) peer: String,
    /// The size of the body in bytes.
    pub(super) size: i32,
}

/// A quarantined request with its details.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct KeptRefusal {
    #[serde(flatten)]
    pub(super) summary: RefusalSummary,
    pub(super) method: String,
    pub(super) target: String,
    pub(super) headers: Vec<HeaderLine>,
    pub(super) body: Body,
    /// How the gateway would treat the request now. Null if this process does not receive webhooks for the request's
    /// source.
    pub(super) explanation: Option<Explanation>,
}

/// How the gateway would treat the request now.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct Explanation {
    pub(super) accepted: bool,
    pub(super) verdict: String,
    pub(super) reasons: Vec<Diagnosis>,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct ReleaseRequest {
    /// Selects the requests to release. Set at least one field.
    pub(super) filter: RefusalFilter,
    /// The number of requests that you expect to release, accurate to within 10%. Required if more than 1,000 match.
    pub(super) count: Option<i64>,
    /// To continue an earlier call, pass the `next` value from its response.
    pub(super) cursor: Option<String>,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RefusalFilter {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) source: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) tenant: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) reason: Option<String>,
    /// The start of the range (inclusive), as a time or an id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) after: Option<String>,
    /// The end of the range (exclusive), as a time or an id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) before: Option<String>,
    /// The ids of 1 to 500 rejected requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) ids: Option<Vec<Uuid>>,
}

impl RequestBody for ReleaseRequest {
    const EXAMPLE: &'static str = r#"{"filter": {"source": "stripe"}}"#;
}

/// The results of one call to release quarantined requests.
// `Item` lets the command keep each item as it was received.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Released")]
pub(super) struct Released<Item = ReleasedItem> {
    pub(super) released: usize,
    pub(super) refused: usize,
    pub(super) items: Vec<Item>,
    /// Set if more requests remain. Pass it as `cursor` in the next call.
    pub(super) next: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub(super) struct ReleasedItem {
    pub(super) id: Uuid,
    /// The result of releasing the request, such as `accepted` or `duplicate`, as in the response to a sender. The
    /// value is `refused` if the gateway still rejects the request.
    pub(super) status: ReleaseStatus,
    pub(super) delivery: Option<Uuid>,
    /// Why the request is still rejected.
    pub(super) reason: Option<String>,
}

states! {
    enum ReleaseStatus {
        Accepted = "accepted",
        Unhandled = "unhandled",
        Filtered = "filtered",
        Duplicate = "duplicate",
        Conflict = "conflict",
        Requeued = "requeued",
        Spooled = "spooled",
        Handshake = "handshake",
        Refused = "refused",
    }
}
