//! The requests and responses of `/held`.

use hookgate_api::RequestBody;
use hookgate_base::states;
use hookgate_store::sql::search::Stamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use sqlx::FromRow;
use uuid::Uuid;

states! {
    /// What was decided about a held job. `waiting` means that there is no decision yet.
    enum HeldState {
        Waiting = "waiting",
        Approved = "approved",
        Confirmed = "confirmed",
        Rejected = "rejected",
        Expired = "expired",
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, FromRow, JsonSchema)]
#[schemars(rename = "HoldRow")]
pub struct HeldJob {
    pub id: i64,
    pub delivery: Uuid,
    pub event: i32,
    /// The run number: 0 for the original job, and higher for a rerun by a replay.
    pub run: i32,
    pub source: String,
    pub handler: String,
    pub event_type: Option<String>,
    /// The event's id at its provider.
    pub provider_id: Option<String>,
    pub state: HeldState,
    pub held_at: Stamp,
    pub expires_at: Option<Stamp>,
    /// Why the job needs approval after an attempt that may have taken effect. Null if the job is waiting for approval
    /// of its first run.
    pub why: Option<String>,
    /// A warning for the operator who decides, for example that the database may have been restored from a backup,
    /// or that the same request was held with other credentials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caution: Option<String>,
    /// Whether this is a test event, created by an operator.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[sqlx(default)]
    pub test: bool,
    /// The name of the durable step whose call may have taken effect. A decision applies to that call alone.
    pub step: Option<String>,
    pub(crate) decided_at: Option<Stamp>,
    pub decided_by: Option<String>,
    pub reason: Option<String>,
    /// Set if this is a proxied request instead of a job. In that case `source` is the proxy, `handler` is the route
    /// (or the proxy if no route matched), and `delivery` is all zeros.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[sqlx(skip)]
    pub request: Option<HeldRequest>,
}

/// A proxied request, with its credentials masked. A while after the decision, its method, target, key and body are
/// cleared.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct HeldRequest {
    pub proxy: String,
    pub route: Option<String>,
    pub method: String,
    /// The path and the query.
    pub target: String,
    /// The key that the caller sent, or that the route derived.
    pub key: String,
    /// The idempotency key that hookgate generates for the API. Null unless it is sent through `pass_key` or `put`.
    pub downstream_key: Option<Uuid>,
    /// The body to approve, if it is text. If the request was already sent, this is only the beginning of the body.
    pub body: Option<String>,
    /// The body to approve, if it is not text.
    pub body_base64: Option<String>,
    /// Whether the body is omitted, either because it can't be decrypted, or because it is larger than 64 KiB and the
    /// `id` parameter was not given.
    pub body_left_out: bool,
    /// Whether `body` is only the first 4 KiB.
    #[serde(default)]
    pub body_cut: bool,
    /// A description of the caller, without secrets: its accounts, the host, a fingerprint of its credentials, and its
    /// IP address.
    #[serde(default)]
    pub caller: Option<String>,
    /// Whether the request is approved but not yet sent, because its caller has not retried it.
    #[serde(default)]
    pub unsent: bool,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DecisionRequest {
    /// The reason to store with the decision, at most 500 characters.
    pub reason: String,
    /// Only for `confirm`: the result of the call that did happen, as any JSON value. A durable step returns it to its
    /// handler. For a forward or a proxy, it takes the place of the destination's response.
    #[schemars(with = "Option<Value>")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<Box<RawValue>>,
}

impl RequestBody for DecisionRequest {
    const EXAMPLE: &'static str = r#"{"reason": "agreed by phone"}"#;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct DecisionMade {
    pub id: i64,
    pub state: HeldState,
    /// Whether the decision concerns a proxied request. It then takes effect when the caller retries the request.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub proxied: bool,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DecisionsRequest {
    /// The ids of the held jobs and requests, at most 1,000.
    pub ids: Vec<i64>,
    /// `approve`, `confirm`, `reject` or `withdraw`.
    pub act: String,
    /// The reason to store with each decision, at most 500 characters.
    pub reason: String,
}

impl RequestBody for DecisionsRequest {
    const EXAMPLE: &'static str =
        r#"{"ids": [7, 8], "act": "approve", "reason": "not in the API's ledger"}"#;
}

/// The results of several decisions. Each is applied independently, so one failure does not stop the others.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct DecisionsMade {
    pub decided: Vec<DecisionMade>,
    pub left: Vec<Undecided>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Undecided {
    pub id: i64,
    pub why: String,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FreeRequest {
    pub proxy: String,
    /// The key that the caller sent, that the route derived, or that `hookgate runs` shows for a tool's call.
    pub key: String,
    /// Which request to free, if the plan shows several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<Uuid>,
    /// Required, unless `plan` is set.
    #[serde(default)]
    pub reason: Option<String>,
    /// Only show the requests, without changing anything.
    #[serde(default)]
    pub plan: bool,
}

impl RequestBody for FreeRequest {
    const EXAMPLE: &'static str =
        r#"{"proxy": "payments", "key": "POST /refunds 1001", "plan": true}"#;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Freed {
    /// False for a plan.
    pub(crate) freed: bool,
    pub requests: Vec<FinishedKey>,
}

/// A proxied request that is finished or rejected.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct FinishedKey {
    pub id: Uuid,
    /// The status of its response.
    pub status: i16,
    /// Whether the request took effect. If so, sending it again repeats the effect.
    pub done: bool,
    /// Whether it was rejected after an attempt that may have taken effect.
    pub uncertain: bool,
    /// When the request was received. Null if an earlier release stored it.
    pub received_at: Option<Stamp>,
}
