//! `/configuration`: shows which configuration is in force, and confirms a shorter retention.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::api::Operator;
use crate::api::auth::{MayAdmin, Role};
use crate::api::body::{Body, RequestBody};
use crate::api::error::ApiError;
use crate::api::routes::Routes;
use crate::in_force::announcement::{self, Announcement};
use crate::in_force::report::{self, Notice};
use crate::store::configuration as store;
use crate::store::processes::{self, ProcessRow};
use crate::store::search::Stamp;

#[rustfmt::skip]
pub(super) fn table(routes: Routes) -> Routes {
    routes
        .get("/configuration", "Shows the configuration in force, and whether each process's file agrees", &[], show)
        .post(Role::Admin, "/configuration/confirm", "Puts an announced shorter retention in force", confirm)
}

/// The configuration in force.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Configuration")]
pub(crate) struct InForce {
    /// The `registry.release` of the file in force. Null until a process has received webhooks.
    release: Option<i64>,
    /// The fingerprint of that file, as `hookgate check` prints it.
    fingerprint: Option<String>,
    since: Option<Stamp>,
    /// Null while no limits are in force, so that nothing is deleted.
    retention: Option<KeptLimits>,
    announced: Option<Announcement>,
    processes: Vec<ProcessRow>,
    /// What needs attention, each with its next step.
    warnings: Vec<String>,
}

/// How long and how much is kept.
#[derive(Debug, Serialize, JsonSchema)]
struct KeptLimits {
    receipts_seconds: u64,
    short_seconds: u64,
    standard_seconds: u64,
    long_seconds: u64,
    quarantine_requests: i64,
    quarantine_bytes: i64,
}

pub(crate) async fn show(State(operator): State<Arc<Operator>>) -> Result<Json<InForce>, ApiError> {
    let mut reading = operator.read().await?;
    let (leading, limits) = (store::leading(&mut reading).await?, store::limits(&mut reading).await?);
    let (kept, (quarantine_requests, quarantine_bytes)) = (limits.retention(), limits.quarantine());
    Ok(Json(InForce {
        release: leading.release,
        fingerprint: leading.fingerprint,
        since: leading.since,
        retention: limits.are_set().then_some(KeptLimits {
            receipts_seconds: kept.receipts.as_secs(),
            short_seconds: kept.short.as_secs(),
            standard_seconds: kept.standard.as_secs(),
            long_seconds: kept.long.as_secs(),
            quarantine_requests,
            quarantine_bytes,
        }),
        announced: announcement::current(&mut reading).await?,
        processes: processes::running(&mut reading).await?,
        warnings: report::notices(&mut reading).await?.iter().map(Notice::line).collect(),
    }))
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ConfirmRequest {
    /// The `code` of the announcement, from `GET /api/v1/configuration`.
    code: String,
}

impl RequestBody for ConfirmRequest {
    const EXAMPLE: &'static str = r#"{"code": "5d41402a"}"#;
}

pub(crate) async fn confirm(
    State(operator): State<Arc<Operator>>,
    caller: MayAdmin,
    Body(asked): Body<ConfirmRequest>,
) -> Result<Json<Announcement>, ApiError> {
    let confirmed = announcement::confirm(&operator.pool, &asked.code, &caller.name).await?;
    confirmed.map(Json).map_err(|instead| {
        ApiError::Conflict(match instead {
            Some(other) => format!(
                "code: it is not that of the announcement, so nothing was changed: {}. {}",
                other.sentence(),
                other.step()
            ),
            None => "no running process asks for a shorter retention, so nothing was changed".to_owned(),
        })
    })
}
