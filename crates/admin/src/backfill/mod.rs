//! Starts and cancels backfills of state tables. The work itself is in `hookgate_repair::backfill`.

pub mod api;
pub(crate) mod routes;
mod selection;
mod sql;

use hookgate_api::ApiError;
use hookgate_repair::backfill::report::Backfill;
use hookgate_store::database::begin;
use hookgate_store::sql::admin::audit::audit;
use serde_json::json;
use sqlx::PgPool;

use selection::Selection;

/// How many backfills of each forward are kept.
const MAX_HISTORY: i64 = 20;

/// Queues a backfill, or returns the running one if it has the same selection. Transaction: the new backfill, its audit
/// record and the deletion of old backfills commit together.
async fn start(pool: &PgPool, selection: &Selection, actor: &str) -> Result<Backfill, ApiError> {
    let forward = selection.forward.as_str();
    let mut tx = begin(pool).await?;

    let Some(backfill) = sql::insert(&mut tx, selection, actor).await? else {
        let running = sql::list(&mut tx, Some(forward), i64::MAX, 1).await?.pop();
        return running
            .filter(|running| selection.matches(running))
            .ok_or_else(|| {
                ApiError::Conflict(format!(
                    "a backfill of {forward} is running with other options: wait for it, or run \
                 `hookgate backfill {forward} --cancel`"
                ))
            });
    };

    sql::delete_old(&mut tx, forward, MAX_HISTORY).await?;
    let detail = json!({
        "backfill": backfill.id,
        "source": backfill.source,
        "objects": backfill.objects,
        "accounts": backfill.accounts,
    });
    audit(&mut tx, actor, "backfill.start", forward, &detail).await?;
    tx.commit().await?;
    Ok(backfill)
}

/// Cancels a running or failed backfill. Returns `None` if none has this id. Transaction: the change and its audit record
/// commit together.
async fn cancel(pool: &PgPool, id: i64, actor: &str) -> sqlx::Result<Option<Backfill>> {
    let mut tx = begin(pool).await?;
    if let Some(forward) = sql::cancel(&mut tx, id).await? {
        let detail = json!({ "backfill": id });
        audit(&mut tx, actor, "backfill.cancel", &forward, &detail).await?;
    }

    let backfill = sql::read(&mut tx, id).await?;
    tx.commit().await?;
    Ok(backfill)
}
