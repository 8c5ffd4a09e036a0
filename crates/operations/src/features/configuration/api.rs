//! The requests and responses of `/configuration`.

use hookgate_store::sql::config::processes::ProcessRow;
use hookgate_store::sql::search::Stamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::api::RequestBody;
use crate::in_force::announcement::Announcement;

/// The active configuration.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Configuration {
    /// The `registry.release` of the active configuration. Null until a process has received webhooks.
    pub(crate) release: Option<i64>,
    /// The fingerprint of the active configuration, as `hookgate check` prints it.
    pub(crate) fingerprint: Option<String>,
    pub(crate) since: Option<Stamp>,
    /// The active retention limits. Null if there are none yet, in which case nothing is deleted.
    pub(crate) retention: Option<KeptLimits>,
    pub(crate) announced: Option<Announcement>,
    pub(crate) processes: Vec<ProcessRow>,
    /// Problems with the configuration, each with advice.
    pub(crate) warnings: Vec<String>,
}

/// Limits on the age and amount of stored data.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct KeptLimits {
    pub(crate) receipts_seconds: u64,
    pub(crate) short_seconds: u64,
    pub(crate) standard_seconds: u64,
    pub(crate) long_seconds: u64,
    pub(crate) quarantine_requests: i64,
    pub(crate) quarantine_bytes: i64,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct TakeOverRequest {
    /// Only list what would be taken over.
    pub(crate) plan: bool,
}

impl RequestBody for TakeOverRequest {
    const EXAMPLE: &'static str = r#"{"plan": true}"#;
}

/// The intake logs and the archive of this process that belonged to another database.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct TakenOver {
    /// A sentence for each intake log or archive that names its previous owner.
    pub(crate) stores: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ConfirmRequest {
    /// The `code` of the pending retention change, from `GET /api/v1/configuration`.
    pub(crate) code: String,
}

impl RequestBody for ConfirmRequest {
    const EXAMPLE: &'static str = r#"{"code": "5d41402a"}"#;
}
