//! Moves the queued jobs of a replaced forward to the forwards that have replaced it.

use hookgate_base::sealing::DataKeys;
use hookgate_config_history::replaced_forwards;
use hookgate_store::database::query;
use hookgate_store::sql::config::{registry, replacements};
use hookgate_store::sql::retention::partitions::first_id_at;
use hookgate_store::wake::Wake;
use sqlx::PgPool;
use uuid::Uuid;

use crate::handlers::api::Handover;
use crate::handlers::redrive::Redrive;

/// Moves some jobs of one forward. Returns whether there was such a forward. Several gateways may do this at once.
pub(super) async fn move_jobs(pool: &PgPool, keys: &DataKeys, wake: &Wake) -> sqlx::Result<bool> {
    replaced_forwards::complete_pending(pool).await?;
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

    let successors = query(pool, async |conn| {
        replacements::successors(conn, pending.handler_id).await
    })
    .await?;

    let mut done = Handover::default();
    for successor in &successors {
        // Earlier events were meant for the old destination. The successor already has the later ones.
        let first = if successor.has_same_destination {
            Uuid::nil()
        } else {
            first_id_at(pending.began_at)
        };
        let redrive = Redrive {
            keys,
            from,
            to: &successor.name,
            actor: "maintenance",
            is_automatic: true,
        };
        redrive
            .run(pool, &subscriptions, first..Uuid::max(), &mut done)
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
