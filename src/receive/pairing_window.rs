//! Operators' actions on the secrets that providers offer in a handshake: open a window to accept one, or delete one.
//!
//! Promise: each action is written to the audit trail in its own transaction.

use std::time::Duration;

use chrono::{DateTime, Utc};
use serde_json::json;
use sqlx::PgPool;

use crate::config::show_duration;
use crate::database::begin;
use crate::store::audit::audit;
use crate::store::pairing;
use crate::store::search::pairing as search;

/// Opens a window in which a source accepts one secret, replacing the current window. Returns when it closes, or `None` if there
/// is no such source. Transaction: window and audit line commit together.
pub(crate) async fn open(
    pool: &PgPool,
    source: &str,
    length: Duration,
    actor: &str,
) -> sqlx::Result<Option<DateTime<Utc>>> {
    let mut tx = begin(pool).await?;
    let was_open = search::window(&mut tx, source).await?.is_some_and(|window| window.open);
    let Some(closes_at) = pairing::open(&mut tx, source, length, actor).await? else { return Ok(None) };
    let before = if was_open { "open" } else { "closed" };
    let detail = json!({ "for": show_duration(length), "before": before, "after": "open" });
    audit(&mut tx, actor, "source.pair", source, &detail).await?;
    tx.commit().await?;
    Ok(Some(closes_at))
}

/// Wipes a paired secret. `false` if there is none with this number, or it is already wiped. Transaction: the row and the audit
/// line commit together.
pub(crate) async fn forget(pool: &PgPool, source: &str, secret: i16, actor: &str) -> sqlx::Result<bool> {
    let mut tx = begin(pool).await?;
    if !pairing::forget(&mut tx, source, secret).await? {
        return Ok(false);
    }
    let detail = json!({ "secret": secret, "before": "live", "after": "forgotten" });
    audit(&mut tx, actor, "source.forget", source, &detail).await?;
    tx.commit().await?;
    Ok(true)
}
