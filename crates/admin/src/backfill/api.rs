//! The request of `POST /backfills`. The responses are in `hookgate_repair::backfill::report`.

use hookgate_api::RequestBody;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BackfillRequest {
    /// A forward with `mode = "state"`.
    pub forward: String,
    /// The object types to load. The default is the forward's `objects`.
    #[serde(default)]
    pub objects: Vec<String>,
    /// The accounts to load: ids of connected accounts, `*` for all of them, and `self` for the API key's own account.
    /// The default is `self`, the source's `repair.accounts`, and the accounts that already have rows.
    #[serde(default)]
    pub accounts: Vec<String>,
    /// The source or endpoint to load. It is required if the forward has several Stripe sources, or a template.
    pub source: Option<String>,
}

impl RequestBody for BackfillRequest {
    const EXAMPLE: &'static str = r#"{"forward": "mirror", "objects": ["customer"]}"#;
}
