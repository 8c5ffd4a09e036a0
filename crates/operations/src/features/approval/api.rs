//! The requests and responses of `/held`.

use hookgate_base::states;
use hookgate_store::sql::search::Stamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use sqlx::FromRow;
use uuid::Uuid;

use crate::api::RequestBody;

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
pub(crate) struct HeldJob {
    pub(crate) id: i64,
    pub(crate) delivery: Uuid,
    pub(crate) event: i32,
    /// The run number: 0 for the original job, and higher for a rerun by a replay.
    pub(crate) run: i32,
    pub(crate) source: String,
    pub(crate) handler: String,
    pub(crate) event_type: Option<String>,
    /// The event's id at its provider.
    pub(crate) provider_id: Option<String>,
    pub(crate) state: HeldState,
    pub(crate) held_at: Stamp,
    pub(crate) expires_at: Option<Stamp>,
    /// Why the job needs approval after an attempt that may have taken effect. Null if the job is waiting for approval
    /// of its first run.
    pub(crate) why: Option<String>,
    /// A warning for the operator who decides, for example that the database may have been restored from a backup,
    /// or that the same request was held with other credentials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) caution: Option<String>,
    /// Whether this is a test event, created by an operator.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[sqlx(default)]
    pub(crate) test: bool,
    /// The name of the durable step whose call may have taken effect. A decision applies to that call alone.
    pub(crate) step: Option<String>,
    pub(crate) decided_at: Option<Stamp>,
    pub(crate) decided_by: Option<String>,
    pub(crate) reason: Option<String>,
    /// Set if this is a proxied request instead of a job. In that case `source` is the proxy, `handler` is the route
    /// (or the proxy if no route matched), and `delivery` is all zeros.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[sqlx(skip)]
    pub(crate) request: Option<HeldRequest>,
}

/// A proxied request, with its credentials masked. A while after the decision, its method, target, key and body are
/// cleared.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct HeldRequest {
    pub(crate) proxy: String,
    pub(crate) route: Option<String>,
    pub(crate) method: String,
    /// The path and the query.
    pub(crate) target: String,
    /// The key that the caller sent, or that the route derived.
    pub(crate) key: String,
    /// The idempotency key that hookgate generates for the API. Null unless it is sent through `pass_key` or `put`.
    pub(crate) downstream_key: Option<Uuid>,
    /// The body to approve, if it is text. If the request was already sent, this is only the beginning of the body.
    pub(crate) body: Option<String>,
    /// The body to approve, if it is not text.
    pub(crate) body_base64: Option<String>,
    /// Whether the body is omitted, either because it can't be decrypted, or because it is larger than 64 KiB and the
    /// `id` parameter was not given.
    pub(crate) body_left_out: bool,
    /// Whether `body` is only the first 4 KiB.
    #[serde(default)]
    pub(crate) body_cut: bool,
    /// A description of the caller, without secrets: its accounts, the host, a fingerprint of its credentials, and its
    /// IP address.
    #[serde(default)]
    pub(crate) caller: Option<String>,
    /// Whether the request is approved but not yet sent, because its caller has not retried it.
    #[serde(default)]
    pub(crate) unsent: bool,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct DecisionRequest {
    /// The reason to store with the decision, at most 500 characters.
    pub(crate) reason: String,
    /// Only for `confirm`: the result of the call that did happen, as any JSON value. A durable step returns it to its
    /// handler. For a forward or a proxy, it takes the place of the destination's response.
    #[schemars(with = "Option<Value>")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) result: Option<Box<RawValue>>,
}

impl RequestBody for DecisionRequest {
    const EXAMPLE: &'static str = r#"{"reason": "agreed by phone"}"#;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct DecisionMade {
    pub(crate) id: i64,
    pub(crate) state: HeldState,
    /// Whether the decision concerns a proxied request. It then takes effect when the caller retries the request.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) proxied: bool,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct DecisionsRequest {
    /// The ids of the held jobs and requests, at most 1,000.
    pub(crate) ids: Vec<i64>,
    /// `approve`, `confirm`, `reject` or `withdraw`.
    pub(crate) act: String,
    /// The reason to store with each decision, at most 500 characters.
    pub(crate) reason: String,
}

impl RequestBody for DecisionsRequest {
    const EXAMPLE: &'static str =
        r#"{"ids": [7, 8], "act": "approve", "reason": "not in the API's ledger"}"#;
}

/// The results of several decisions. Each is applied independently, so one failure does not stop the others.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct DecisionsMade {
    pub(crate) decided: Vec<DecisionMade>,
    pub(crate) left: Vec<Undecided>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Undecided {
    pub(crate) id: i64,
    pub(crate) why: String,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct FreeRequest {
    pub(crate) proxy: String,
    /// The key that the caller sent, that the route derived, or that `hookgate runs` shows for a tool's call.
    pub(crate) key: String,
    /// Which request to free, if the plan shows several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) id: Option<Uuid>,
    /// Required, unless `plan` is set.
    #[serde(default)]
    pub(crate) reason: Option<String>,
    /// Only show the requests, without changing anything.
    #[serde(default)]
    pub(crate) plan: bool,
}

impl RequestBody for FreeRequest {
    const EXAMPLE: &'static str =
        r#"{"proxy": "payments", "key": "POST /refunds 1001", "plan": true}"#;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Freed {
    /// False for a plan.
    pub(crate) freed: bool,
    pub(crate) requests: Vec<FinishedKey>,
}

/// A proxied request that is finished or rejected.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct FinishedKey {
    pub(crate) id: Uuid,
    /// The status of its response.
    pub(crate) status: i16,
    /// Whether the request took effect. If so, sending it again repeats the effect.
    pub(crate) done: bool,
    /// Whether it was rejected after an attempt that may have taken effect.
    pub(crate) uncertain: bool,
    /// When the request was received. Null if an earlier release stored it.
    pub(crate) received_at: Option<Stamp>,
}
