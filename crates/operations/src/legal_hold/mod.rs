//! Creates and releases legal holds, which protect deliveries from expiry and erasure.

pub mod api;
pub mod routes;
mod sql;

use hookgate_store::database::begin;
use hookgate_store::sql::admin::audit::audit;
use hookgate_store::sql::retention::scope::Scope;
use serde_json::{Value, json};
use sqlx::PgPool;

use crate::numbered;
use api::LegalHold;
pub use sql::{HoldCounts, block_new_holds, counts};

/// Creates a legal hold. Transaction: the hold and its audit record commit together.
async fn add(
    pool: &PgPool,
    scope: &Scope,
    filter: &Value,
    reason: &str,
    actor: &str,
) -> sqlx::Result<LegalHold> {
    let mut tx = begin(pool).await?;
    let hold = sql::insert(&mut tx, scope, (actor, reason, filter)).await?;
    let detail = json!({ "filter": filter, "reason": reason });
    audit(
        &mut tx,
        actor,
        "legal_hold.add",
        &hold.id.to_string(),
        &detail,
    )
    .await?;
    tx.commit().await?;
    Ok(hold)
}

/// Releases a legal hold. Releasing it again changes nothing. Returns `None` if no hold has this id. Transaction: the
/// change and its audit record commit together.
async fn release(pool: &PgPool, id: i64, actor: &str) -> sqlx::Result<Option<LegalHold>> {
    let mut tx = begin(pool).await?;
    if sql::release(&mut tx, id, actor).await? {
        audit(
            &mut tx,
            actor,
            "legal_hold.release",
            &id.to_string(),
            &json!({}),
        )
        .await?;
    }
    let hold = numbered::read(&mut tx, id).await?;
    tx.commit().await?;
    Ok(hold)
}
