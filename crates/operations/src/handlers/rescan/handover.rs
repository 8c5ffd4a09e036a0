//! Moves the queued jobs of a replaced forward to the forwards that have replaced it.

use hookgate_base::sealing::DataKeys;
use hookgate_store::database::query;
use hookgate_store::sql::config::{registry, replacements};
use hookgate_store::wake::Wake;
use sqlx::PgPool;
use uuid::Uuid;

use crate::handlers::api::Handover;
use crate::handlers::redrive::Redrive;

/// Moves some jobs of one forward. Returns whether there was such a forward. Several gateways may do this at once.
pub(super) async fn move_jobs(pool: &PgPool, keys: &DataKeys, wake: &Wake) -> sqlx::Result<bool> {
    let Some(pending) = query(pool, async |conn| replacements::next_handover(conn).await).await?
    else {
        return Ok(false);
    };
    let from = pending.handler.as_str();
    let subscriptions = query(pool, async |conn| {
        registry::subscription_ids(conn, Some(from), None).await
    })
    .await?;
    let subscriptions: Vec<i32> = subscriptions.iter().map(|ids| ids.subscription).collect();

    let mut done = Handover::default();
    for to in &pending.successors {
        let redrive = Redrive {
            keys,
            from,
            to,
            actor: "maintenance",
            is_automatic: true,
        };
        redrive
            .run(pool, &subscriptions, Uuid::max(), &mut done)
            .await?;
    }
    if done.made > 0 {
        wake.notify();
    }
    if !done.more {
        query(pool, async |conn| {
            replacements::finish_handover(conn, pending.id).await
        })
        .await?;
    }
    Ok(true)
}
