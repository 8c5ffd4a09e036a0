//! The requests and responses of `/refusals`.

use hookgate_api::RequestBody;
use hookgate_api::confirmation::Confirmation;
use hookgate_api::masking::HeaderLine;
use hookgate_base::states;
use hookgate_config::explain::Diagnosis;
use hookgate_receive::rejected::log::{Count, Refusal};
use hookgate_receive::rejected::misdirected::MisdirectedPath;
use hookgate_store::sql::search::Stamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::FromRow;
use uuid::Uuid;

use crate::deliveries::api::Body;

/// The requests that this process rejected recently. The list is kept in memory.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Refusals")]
pub struct RecentRefusals {
    /// The numbers of requests that this process has rejected since it started.
    pub counts: Vec<Count>,
    /// Rejected requests, newest first. At most 500 are kept.
    pub items: Vec<Refusal>,
    /// Paths that match no source, but received requests that look like webhooks. Paths with verified requests come
    /// first.
    #[serde(default)]
    pub paths: Vec<MisdirectedPath>,
}

/// The summary of a rejected request, as shown in lists.
#[derive(Debug, Serialize, Deserialize, FromRow, JsonSchema)]
pub struct RefusalSummary {
    pub id: Uuid,
    pub at: Stamp,
    pub source: String,
    pub reason: String,
    pub peer: String,
    /// The size of the body in bytes.
    pub size: i32,
}

/// A quarantined request with its details.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct KeptRefusal {
    #[serde(flatten)]
    pub summary: RefusalSummary,
    pub method: String,
    pub target: String,
    pub(super) headers: Vec<HeaderLine>,
    pub body: Body,
    /// How the gateway would treat the request now. Null if this process does not receive webhooks for the request's
    /// source.
    pub explanation: Option<Explanation>,
}

/// How the gateway would treat the request now.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Explanation {
    pub accepted: bool,
    pub verdict: String,
    pub reasons: Vec<Diagnosis>,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ReleaseRequest {
    /// Selects the requests to release. Set at least one field, unless you ask for a plan or confirm one.
    pub filter: RefusalFilter,
    /// Count the requests without releasing them.
    pub plan: bool,
    /// The `confirmation` of a plan. Send it with every call, and the requests that arrived after the plan are left out.
    pub confirmation: Option<Confirmation>,
    /// The number of requests that you expect to release, accurate to within 10%. Required if more than 1,000 match,
    /// unless you send `confirmation`.
    pub count: Option<i64>,
    /// To continue an earlier call, pass the `next` value from its response.
    pub cursor: Option<String>,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct RefusalFilter {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The start of the range (inclusive), as a time or an id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// The end of the range (exclusive), as a time or an id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<String>,
    /// The ids of 1 to 500 rejected requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ids: Option<Vec<Uuid>>,
}

impl RequestBody for ReleaseRequest {
    const EXAMPLE: &'static str = r#"{"filter": {"source": "stripe"}}"#;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DismissRefusalsRequest {
    /// The source or endpoint. A template stands for all of its endpoints.
    pub source: String,
}

impl RequestBody for DismissRefusalsRequest {
    const EXAMPLE: &'static str = r#"{"source": "stripe"}"#;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct DismissedRefusals {
    /// The number of quarantined requests that this call dismissed. They can still be released.
    pub dismissed: i64,
}

/// The results of one call to release quarantined requests.
// `Item` lets the command keep each item as it was received.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Released")]
pub struct Released<Item = ReleasedItem> {
    pub released: usize,
    pub refused: usize,
    pub items: Vec<Item>,
    /// Set if more requests remain. Pass it as `cursor` in the next call.
    pub next: Option<String>,
    /// Present if the request has `plan`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<ReleasePlan>,
}

/// The quarantined requests that a release would verify again.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ReleasePlan {
    pub requests: i64,
    /// The numbers by source, largest first. Endpoints count towards their template, unless the filter names one.
    pub sources: Vec<QuarantinedRequests>,
    pub confirmation: Confirmation,
}

/// The number of quarantined requests to one source.
#[derive(Debug, Clone, Serialize, Deserialize, FromRow, JsonSchema)]
pub struct QuarantinedRequests {
    pub source: String,
    pub requests: i64,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ReleasedItem {
    pub id: Uuid,
    /// The result of releasing the request, such as `accepted` or `duplicate`, as in the response to a sender. The
    /// value is `refused` if the gateway still rejects the request.
    pub status: ReleaseStatus,
    pub(super) delivery: Option<Uuid>,
    /// Why the request is still rejected.
    pub reason: Option<String>,
}

states! {
    enum ReleaseStatus {
        Accepted = "accepted",
        Unrouted = "unrouted",
        Filtered = "filtered",
        Duplicate = "duplicate",
        Conflict = "conflict",
        Requeued = "requeued",
        Spooled = "spooled",
        Handshake = "handshake",
        Refused = "refused",
    }
}
