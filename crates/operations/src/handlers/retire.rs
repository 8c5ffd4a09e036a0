//! Retires a handler: it gets no more events, and its queued jobs are cancelled.

use hookgate_api::ApiError;
use hookgate_store::database::{begin, single};
use hookgate_store::sql::admin::audit::audit;
use hookgate_store::sql::admin::cancel::{JobSelection, count};
use hookgate_store::sql::config::registry;
use hookgate_store::sql::effects::compensations;
use hookgate_store::sql::queue::unserved;
use serde_json::json;
use sqlx::PgPool;

use super::api::Retirement;
use crate::jobs::api::CancelResult;
use crate::jobs::{Cancellation, cancel_in_batches};
use crate::must_exist;

/// Retires a handler, then cancels its queued jobs. Transaction: the retirement, the registry's new generation number
/// and the audit record commit together. Each batch of jobs is then cancelled in its own transaction.
///
/// An ingest or replay transaction may be creating jobs for this handler. The lock on the registry waits until that
/// transaction commits, so its jobs are cancelled too. Running jobs may finish. If a running job fails and is requeued,
/// [`sweep`] cancels it.
///
/// A retired handler can't undo durable steps. If the handler may still be needed for that, retiring it requires
/// `force`.
pub(crate) async fn retire(
    pool: &PgPool,
    handler: &str,
    actor: &str,
    force: bool,
) -> Result<Retirement, ApiError> {
    let mut tx = begin(pool).await?;
    must_exist(&mut tx, Some(handler), None).await?;
    registry::lock(&mut tx).await?;
    let steps = if force {
        0
    } else {
        compensations::count_pending(&mut tx, handler).await?
    };
    if steps > 0 {
        return Err(ApiError::Conflict(format!(
            "handler '{}' may still have to undo {steps} steps of jobs, and their effects would remain: wait until \
             these jobs are done, or send \"force\": true (`--yes`)",
            handler.escape_debug()
        )));
    }

    let changed = registry::retire(&mut tx, handler).await?;
    if changed {
        registry::increment_generation(&mut tx).await?;
        let detail = json!({ "before": "active", "after": "retired" });
        audit(&mut tx, actor, "handler.retire", handler, &detail).await?;
    }
    tx.commit().await?;

    let CancelResult {
        cancelled,
        running,
        more,
        ..
    } = end_all(pool, handler, actor).await?;
    Ok(Retirement {
        handler: handler.to_owned(),
        changed,
        cancelled,
        running,
        more,
    })
}

/// Cancels jobs that are still queued for retired handlers, such as the retry of a job that was running at retirement.
pub async fn sweep(pool: &PgPool) -> sqlx::Result<()> {
    let handlers = unserved::retired_with_jobs(&mut *single(pool).await?).await?;
    for handler in handlers {
        end_all(pool, &handler, "maintenance").await?;
    }
    Ok(())
}

async fn end_all(pool: &PgPool, handler: &str, actor: &str) -> sqlx::Result<CancelResult> {
    let places = registry::subscription_ids(&mut *single(pool).await?, Some(handler), None).await?;
    let subscriptions = Some(places.iter().map(|place| place.subscription).collect());
    let wanted = JobSelection {
        subscriptions,
        ..JobSelection::default()
    };
    let request = json!({ "handler": handler });
    let cancellation = Cancellation {
        text: "its handler was retired",
        actor,
        request: &request,
        retired: Some(handler),
    };
    let mut done = cancel_in_batches(pool, &wanted, cancellation).await?;
    done.running = count(&mut *single(pool).await?, &wanted).await?.1;
    Ok(done)
}
