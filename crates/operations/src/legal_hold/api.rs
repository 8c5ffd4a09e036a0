//! The requests and responses of `/legal-holds`.

use hookgate_api::RequestBody;
use hookgate_store::sql::search::Stamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sqlx::FromRow;

use crate::filter::DeliveryFilter;

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct LegalHoldRequest {
    /// Selects the deliveries. Set at least one field; `handler` and `state` are not allowed.
    pub filter: DeliveryFilter,
    /// Why the deliveries must be kept, at most 500 characters.
    pub reason: Option<String>,
}

impl RequestBody for LegalHoldRequest {
    const EXAMPLE: &'static str = r#"{"filter": {"ordering_key": "cus_1"}, "reason": "case 12"}"#;
}

/// A legal hold, which protects deliveries from erasure and expiry.
#[derive(Debug, Serialize, Deserialize, FromRow, JsonSchema)]
pub struct LegalHold {
    pub id: i64,
    pub made_at: Stamp,
    pub made_by: String,
    pub reason: String,
    // Passed on as it is stored, because a gateway of another release may have written it.
    pub filter: Value,
    /// The other names of the filter's source, from before or after a rename.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub also_covers: Vec<String>,
    pub released_at: Option<Stamp>,
    pub(super) released_by: Option<String>,
}

/// A new legal hold, and what it protects so far. The counts are null if counting took longer than three seconds.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct NewLegalHold {
    #[serde(flatten)]
    pub hold: LegalHold,
    /// The number of deliveries in Postgres and in the archive that the hold protects from erasure.
    pub deliveries: Option<i64>,
    /// The number of rejected requests that the hold protects.
    pub refusals: Option<i64>,
    /// The number of proxied requests and responses that the hold protects from erasure. They expire as usual.
    #[serde(default)]
    pub proxied: Option<i64>,
}
