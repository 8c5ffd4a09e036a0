//! The requests and responses of `/intake/…`.

use hookgate_api::RequestBody;
use hookgate_store::sql::search::Stamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// An object that the S3 intake log set aside because its requests could not be recorded.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SetAsideObject {
    /// The object's name, relative to `intake.url`.
    pub object: String,
    /// `refused` (by the database), `damaged`, `unknown_key`, `unknown_format` or `foreign` (not written by hookgate).
    pub reason: String,
    /// An explanation of the reason, and what to do.
    pub advice: String,
    pub bytes: u64,
    pub set_aside_at: Stamp,
    /// The requests in the object, if this process can read it.
    pub requests: Vec<SetAsideRequest>,
}

/// A request that was acknowledged but is not in the database.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SetAsideRequest {
    /// The delivery id that its sender got.
    pub(super) id: Option<Uuid>,
    pub source: String,
    pub(super) received_at: Stamp,
}

/// Selects objects that were set aside. Give `objects` or `all`.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct SetAsideSelection {
    /// The names of the objects, as `GET /intake/set-aside` lists them.
    pub objects: Vec<String>,
    pub all: bool,
}

impl RequestBody for SetAsideSelection {
    const EXAMPLE: &'static str = r#"{"objects": ["aside/foreign/notes.txt"]}"#;
}

/// The result of retrying or discarding the selected objects.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct SetAsideResult {
    /// The objects that were retried or discarded.
    pub done: Vec<String>,
    pub left: Vec<LeftObject>,
    /// Whether the request ran out of time before it processed all objects. If true, repeat the request.
    pub more: bool,
}

/// An object that was not changed.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct LeftObject {
    pub object: String,
    pub why: String,
}
