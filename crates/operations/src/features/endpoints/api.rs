//! The requests and responses of `/endpoints`.

use hookgate_store::endpoint::{EndpointState, Hidden};
use hookgate_store::sql::search::Stamp;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};

use crate::api::RequestBody;

/// The most endpoints in one request.
pub(super) const MOST_AT_ONCE: usize = 1_000;

/// Creates an endpoint or changes it. What is left out stays as it is.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct EndpointRequest {
    /// `TEMPLATE.ID`. The ID has 1 to 100 of `A-Z a-z 0-9 . _ -`.
    pub(super) name: String,
    /// The customer: 1 to 128 of `A-Z a-z 0-9 . _ : @ -`. The default is the ID. It never changes.
    pub(super) tenant: Option<String>,
    /// Replaces what handlers get with each event. At most 4 kB. It is not encrypted.
    pub(super) metadata: Option<Map<String, Value>>,
    /// The secret that the provider signs with. It is never shown again.
    pub(super) secret: Option<Hidden>,
    /// How long other secrets stay valid beside `secret`, from `0s` to `30d`. The default is `24h`.
    pub(super) overlap: Option<String>,
    /// Turns repair on, with the endpoint's own options such as `token`. They are never shown again. Null turns it off.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<Map<String, Value>>")]
    pub(super) repair: Option<Value>,
}

/// Tells null from a member that is left out.
fn present<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Value>, D::Error> {
    match Value::deserialize(input)? {
        value @ (Value::Null | Value::Object(_)) => Ok(Some(value)),
        _ => Err(serde::de::Error::custom("it must be an object or null")),
    }
}

impl RequestBody for EndpointRequest {
    const EXAMPLE: &'static str = r#"{"name": "shopify.acme", "metadata": {"plan": "pro"}, "secret": "SECRET"}"#;
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct EndpointsRequest {
    /// At most 1,000.
    #[schemars(length(max = MOST_AT_ONCE))]
    pub(super) endpoints: Vec<EndpointRequest>,
}

impl RequestBody for EndpointsRequest {
    const EXAMPLE: &'static str = r#"{"endpoints": [{"name": "shopify.acme", "secret": "SECRET"}]}"#;
    const LARGEST: usize = crate::api::LARGEST_BULK_BODY;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct EndpointSecretRequest {
    /// The secret that the provider signs with. It is never shown again.
    pub(super) secret: Hidden,
    /// How long other secrets stay valid, from `0s` to `30d`. The default is `24h`.
    pub(super) overlap: Option<String>,
}

impl RequestBody for EndpointSecretRequest {
    const EXAMPLE: &'static str = r#"{"secret": "SECRET", "overlap": "1h"}"#;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RotateUrlRequest {
    /// How long former URLs go on working, from `0s` to `30d`. The default is `24h`.
    pub(super) overlap: Option<String>,
}

impl RequestBody for RotateUrlRequest {
    const EXAMPLE: &'static str = r#"{"overlap": "1h"}"#;
    const IS_OPTIONAL: bool = true;
}

/// One customer's endpoint of a template.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Endpoint")]
pub struct EndpointShown {
    /// `TEMPLATE.ID`, which is also the source of its deliveries.
    pub name: String,
    pub template: String,
    pub id: String,
    pub tenant: String,
    pub state: EndpointState,
    pub metadata: Map<String, Value>,
    /// `path` behind the `public_url` of the template or the server. Null if neither has one.
    pub url: Option<String>,
    /// Where the provider posts. Roles below `operate` see `***` for its key. Null if the endpoint is deleted, or this
    /// gateway lacks the sealing key.
    pub path: Option<String>,
    /// Why this gateway answers 404 whatever the endpoint's state: its template is disabled or missing. Otherwise absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) unserved: Option<String>,
    /// Until when a former URL works.
    pub(crate) former_url_expires_at: Option<Stamp>,
    /// The secrets that are valid, newest first. Paired secrets are shown by `/sources/{name}`.
    pub secrets: Vec<SecretShown>,
    pub(crate) has_repair: bool,
    pub created_at: Stamp,
    pub(crate) changed_at: Stamp,
}

/// What may be shown of an endpoint's secret.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "EndpointSecret")]
pub struct SecretShown {
    /// The `secret_index` of the deliveries that it verified.
    pub(crate) number: i16,
    pub(crate) added_at: Stamp,
    /// Null for the newest.
    pub(crate) expires_at: Option<Stamp>,
}

hookgate_base::states! {
    /// What a request did to an endpoint.
    enum Effect {
        Created = "created",
        Changed = "changed",
        Unchanged = "unchanged",
    }
}

/// An endpoint after a request, and what the request did.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct EndpointChanged {
    pub result: Effect,
    #[serde(flatten)]
    pub endpoint: EndpointShown,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct EndpointsChanged {
    /// One for each endpoint of the request, in its order.
    pub(super) items: Vec<EndpointOutcome>,
    /// How many of them have a `problem`.
    pub(super) refused: usize,
}

/// Has either `endpoint` or `problem`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub(super) struct EndpointOutcome {
    pub(super) name: String,
    pub(super) endpoint: Option<EndpointChanged>,
    /// Why this endpoint was left as it was.
    pub(super) problem: Option<String>,
}
