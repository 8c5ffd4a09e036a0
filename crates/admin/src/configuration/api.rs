//! The requests and responses of `/configuration`.

use hookgate_api::RequestBody;
use hookgate_config_history::announcement::Announcement;
use hookgate_store::sql::config::processes::ProcessRow;
use hookgate_store::sql::search::Stamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The active configuration.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Configuration {
    /// The `registry.release` of the active configuration. Null until a process has received webhooks.
    pub release: Option<i64>,
    /// The fingerprint of the active configuration, as `hookgate check` prints it.
    pub fingerprint: Option<String>,
    pub since: Option<Stamp>,
    /// The active retention limits. Null if there are none yet, in which case nothing is deleted.
    pub retention: Option<KeptLimits>,
    pub announced: Option<Announcement>,
    pub processes: Vec<ProcessRow>,
    /// Problems with the configuration, each with advice.
    pub warnings: Vec<String>,
}

/// Limits on the age and amount of stored data.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct KeptLimits {
    pub receipts_seconds: u64,
    pub short_seconds: u64,
    pub standard_seconds: u64,
    pub long_seconds: u64,
    pub quarantine_requests: i64,
    pub quarantine_bytes: i64,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TakeOverRequest {
    /// Only list what would be taken over.
    pub plan: bool,
}

impl RequestBody for TakeOverRequest {
    const EXAMPLE: &'static str = r#"{"plan": true}"#;
}

/// What a takeover covers.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct TakenOver {
    /// If the database counted as a copy and ran no jobs, a sentence that names the original.
    pub database: Option<String>,
    /// A sentence for each intake log or archive that names its previous owner.
    pub stores: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ConfirmRequest {
    /// The `code` of the pending retention change, from `GET /api/v1/configuration`.
    pub code: String,
}

impl RequestBody for ConfirmRequest {
    const EXAMPLE: &'static str = r#"{"code": "5d41402a"}"#;
}
