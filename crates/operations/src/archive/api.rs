//! The requests and responses of `/archive`.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use chrono::{Datelike as _, NaiveDate};
use hookgate_store::sql::search::Stamp;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use sqlx::FromRow;
use uuid::Uuid;

use crate::bulk::BulkState;
use hookgate_api::RequestBody;

/// A day in UTC that delivery ids can have.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, sqlx::Type,
)]
#[serde(try_from = "String")]
#[sqlx(transparent)]
pub struct Date(pub NaiveDate);

impl FromStr for Date {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let day = NaiveDate::parse_from_str(text, "%Y-%m-%d")
            .ok()
            .filter(|day| (1970..9999).contains(&day.year()));
        day.map(Self).ok_or("write a day such as 2026-01-31")
    }
}

impl TryFrom<String> for Date {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl fmt::Display for Date {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl JsonSchema for Date {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Date".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "string", "format": "date"})
    }
}

/// The archived deliveries of one source for one day.
#[derive(Debug, Serialize, Deserialize, FromRow, JsonSchema)]
pub struct ArchivedDay {
    pub day: Date,
    pub source: String,
    pub deliveries: i64,
    /// The number of deliveries whose content was erased.
    pub erased: i64,
    pub attempts: i64,
    pub objects: i64,
    /// The compressed size.
    pub bytes: i64,
    /// The time until which a restore keeps this day's deliveries in Postgres.
    pub restored_until: Option<Stamp>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreRequest {
    /// The name that the source had on those days.
    pub source: String,
    /// The first day, in UTC.
    pub from: Date,
    /// The last day. The default is `from`.
    pub to: Option<Date>,
    /// How long the days stay in Postgres once they are restored, such as `36h`. The default is `7d`.
    pub keep: Option<String>,
    /// Text for the audit trail, at most 500 characters.
    pub reason: Option<String>,
    /// Only count the deliveries, without changing anything.
    #[serde(default)]
    pub plan: bool,
}

impl RequestBody for RestoreRequest {
    const EXAMPLE: &'static str =
        r#"{"source": "stripe", "from": "2026-01-01", "to": "2026-01-31", "plan": true}"#;
}

/// The preview of a restore.
#[derive(Debug, Serialize, Deserialize, FromRow, JsonSchema)]
pub struct RestorePlan {
    /// The number of archived days in the range.
    pub days: i64,
    pub deliveries: i64,
    /// The number of deliveries whose content was erased.
    pub erased: i64,
    pub attempts: i64,
    pub objects: i64,
    /// The compressed size.
    pub bytes: i64,
    /// The number of days that are already restored. Their time in Postgres is only extended.
    pub restored_days: i64,
    /// Whether the idempotency records of some deliveries have expired. Those deliveries are replayed only with
    /// `force`.
    pub unguarded: bool,
    /// How long the restored deliveries would stay in Postgres.
    pub keep_seconds: i64,
}

/// A restore from the archive.
#[derive(Debug, Serialize, Deserialize, FromRow, JsonSchema)]
pub struct Restore {
    pub id: i64,
    pub state: BulkState,
    pub(super) asked_at: Stamp,
    pub asked_by: String,
    pub reason: Option<String>,
    pub source: String,
    pub from: Date,
    pub to: Date,
    /// The number of deliveries that the archive had when the restore started.
    pub expected: i64,
    /// The number of deliveries restored so far.
    pub restored: i64,
    /// The number of deliveries that were already in Postgres.
    pub present: i64,
    /// Deliveries that were not restored, because their objects are damaged or missing.
    pub unreadable: i64,
    /// The errors for the first 100 unreadable objects.
    pub problems: Vec<String>,
    /// What a running restore waits for.
    pub waits_for: Option<String>,
    pub(super) ended_at: Option<Stamp>,
    /// When the restored deliveries are removed from Postgres again, unless another restore, a legal hold or an
    /// unfinished job keeps them.
    pub kept_until: Option<Stamp>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DiscardRequest {
    /// The object's name, relative to `archive.url`.
    pub object: String,
}

impl RequestBody for DiscardRequest {
    const EXAMPLE: &'static str =
        r#"{"object": "stripe/2026-01-31/019c1168-6d3e-7a11-9d0b-2f4c1a7be502.ndjson.zst"}"#;
}

/// An archive object that was discarded.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Discarded {
    pub object: String,
    /// The number of deliveries that it contained.
    pub deliveries: i32,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct AdoptRequest {
    /// Adopt the objects written by the database with this id. The default is this database's own id.
    pub deployment: Option<Uuid>,
    /// Also adopt objects whose manifests can't be verified with any configured sealing key.
    pub trust_bucket: bool,
    /// Only count the objects, without changing anything.
    pub plan: bool,
    /// The `next` value from the previous response.
    pub cursor: Option<String>,
}

impl RequestBody for AdoptRequest {
    const EXAMPLE: &'static str = r#"{"plan": true}"#;
}

/// The result of scanning one part of the bucket. Objects that are already in the catalog are not counted.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Adopted {
    /// The number of objects that were added to the catalog, or would be.
    pub objects: i64,
    pub deliveries: i64,
    /// The number of objects that were skipped because no sealing key verifies them.
    pub unsigned: i64,
    /// The ids of other databases whose objects were skipped.
    pub other_deployments: Vec<Uuid>,
    /// The errors for manifests, objects or data keys that were skipped.
    pub problems: Vec<String>,
    /// If set, repeat the request with this value as `cursor`.
    pub next: Option<String>,
}
