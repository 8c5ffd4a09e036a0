//! What operators do with stored events and their jobs: search, replay, cancel, approve, pause, erase and restore.
//!
//! Promises:
//!
//! - A change commits together with its audit record.
//! - A plan and its action use the same selection.
//! - A bulk replay, an erasure or a restore survives a crash. Any gateway continues it, and no batch is applied twice.
//! - An action on many jobs works in batches of limited size. If jobs are left, the result says so, and the action can
//!   be repeated.
//!
//! Each feature is a folder. A request passes through `routes.rs`, `mod.rs` (the action) and `sql.rs`, in this order.
//! `api.rs` has the request and response types, which the feature's command in `hookgate-client` also uses. Statements
//! that lock jobs or lanes are in `hookgate-store`.

#![allow(
    missing_docs,
    rustdoc::private_intra_doc_links,
    reason = "most items are public only to the other crates"
)]

pub mod approval;
pub mod archive;
pub mod breakers;
pub mod bulk;
pub mod bulk_replay;
pub mod deliveries;
pub mod erasure;
pub mod filter;
pub mod handlers;
pub mod intake;
pub mod jobs;
pub mod lanes;
pub mod legal_hold;
pub mod numbered;
pub mod once;
pub mod pauses;
pub mod pull;
pub mod quarantine;
pub mod replay;
pub mod runs;
mod tenant_view;
pub mod traffic;

use hookgate_api::ApiError;
use hookgate_config::declared_name;
use hookgate_store::sql::config::registry;
use sqlx::PgConnection;

/// The maximum number of jobs per transaction.
const MAX_JOBS_PER_BATCH: i64 = 500;

/// The maximum number of transactions per call, so that a call returns within seconds. If jobs remain, the caller
/// repeats the call.
const MAX_BATCHES_PER_CALL: usize = 40;

/// Returns an error if the handler or the source is unknown, or if the handler was never subscribed to the source.
pub async fn must_exist(
    conn: &mut PgConnection,
    handler: Option<&str>,
    source: Option<&str>,
) -> Result<(), ApiError> {
    let (is_handler, is_source) = registry::known(
        &mut *conn,
        handler.unwrap_or_default(),
        source.unwrap_or_default(),
    )
    .await?;
    let missing = match (handler, source) {
        (Some(handler), _) if !is_handler => {
            return Err(ApiError::Unknown(format!(
                "there is no handler named '{}'; GET /api/v1/handlers lists them",
                handler.escape_debug()
            )));
        }
        (_, Some(_)) if !is_source => {
            "there is no source of this name; GET /api/v1/sources lists them"
        }
        (Some(_), Some(source))
            if registry::subscription_ids(conn, handler, Some(declared_name(source)))
                .await?
                .is_empty() =>
        {
            "this handler is not subscribed to this source; GET /api/v1/handlers lists its sources"
        }
        _ => return Ok(()),
    };
    Err(ApiError::NotFound(missing))
}
