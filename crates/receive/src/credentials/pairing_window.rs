//! Lets an operator open a time window in which a provider may offer a secret (pairing), or delete a paired secret.
//!
//! Promise: each action and its audit entry commit in the same transaction.

use std::time::Duration;

use chrono::{DateTime, Utc};
use hookgate_config::{is_endpoint, show_duration};
use hookgate_store::database::begin;
use hookgate_store::sql::admin::audit::audit;
use hookgate_store::sql::config::endpoints;
use serde_json::json;
use sqlx::PgPool;

use crate::sql::pairing;

/// Opens a window in which a source accepts one secret, replacing any current window. Returns the new window's closing
/// time, or `None` if there is no such source.
pub async fn open(
    pool: &PgPool,
    source: &str,
    length: Duration,
    actor: &str,
) -> sqlx::Result<Option<DateTime<Utc>>> {
    let mut tx = begin(pool).await?;
    let was_open = pairing::window(&mut tx, source)
        .await?
        .is_some_and(|window| window.open);
    let Some(closes_at) = pairing::open(&mut tx, source, length, actor).await? else {
        return Ok(None);
    };
    let before = if was_open { "open" } else { "closed" };
    let detail = json!({ "for": show_duration(length), "before": before, "after": "open" });
    audit(&mut tx, actor, "source.pair", source, &detail).await?;
    tx.commit().await?;
    Ok(Some(closes_at))
}

/// Wipes a paired secret. Returns `false` if no secret has this number, or if the secret is already wiped.
pub async fn forget(pool: &PgPool, source: &str, secret: i16, actor: &str) -> sqlx::Result<bool> {
    let mut tx = begin(pool).await?;
    // This takes the lock of all endpoints, which comes before any other.
    if is_endpoint(source) {
        endpoints::mark_changed(&mut tx, source).await?;
    }
    if !pairing::forget(&mut tx, source, secret).await? {
        return Ok(false);
    }
    let detail = json!({ "secret": secret, "before": "live", "after": "forgotten" });
    audit(&mut tx, actor, "source.forget", source, &detail).await?;
    tx.commit().await?;
    Ok(true)
}
