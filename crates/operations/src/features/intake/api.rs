//! The requests and responses of `/intake/…`.

use hookgate_store::sql::search::Stamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::api::RequestBody;

/// An object that the bucket log has set aside.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct SetAsideObject {
    /// Its name below `intake.url`.
    pub(super) object: String,
    /// `refused` (by the database), `damaged`, `unknown_key`, `unknown_format` or `foreign` (not written by hookgate).
    pub(super) reason: String,
    /// What that means, and what to do.
    pub(super) advice: String,
    pub(super) bytes: u64,
    pub(super) set_aside_at: Stamp,
    /// Its requests, if this process can read it.
    pub(super) requests: Vec<SetAsideRequest>,
}

/// A request that was acknowledged, and is not in the database.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct SetAsideRequest {
    /// The delivery id that its sender got.
    pub(super) id: Option<Uuid>,
    pub(super) source: String,
    pub(super) received_at: Stamp,
}

/// Selects objects that were set aside. Give `objects` or `all`.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct SetAsideSelection {
    /// Their names, as `GET /intake/set-aside` lists them.
    pub(super) objects: Vec<String>,
    pub(super) all: bool,
}

impl RequestBody for SetAsideSelection {
    const EXAMPLE: &'static str = r#"{"objects": ["aside/foreign/notes.txt"]}"#;
}

/// What became of the selected objects.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(super) struct SetAsideResult {
    /// The objects that were retried or discarded.
    pub(super) done: Vec<String>,
    pub(super) left: Vec<LeftObject>,
    /// Whether time ran out before all had their turn. If so, ask again.
    pub(super) more: bool,
}

/// An object that stays as it is.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct LeftObject {
    pub(super) object: String,
    pub(super) why: String,
}
