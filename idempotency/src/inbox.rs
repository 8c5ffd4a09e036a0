//! Records which messages a consumer has processed, so that the consumer can skip duplicates.

use std::time::Duration;

use sqlx::{PgConnection, PgPool};

use crate::store::inbox as store;

/// The maximum number of rows that one transaction deletes. It is small, so that locks are held only briefly.
const BATCH: i64 = 500;

/// Marks a message as processed, in the consumer's transaction. Returns false if the message was already processed. In
/// that case, only acknowledge it again.
///
/// `subscriber` names the consumer. Several consumers of one message, such as two services on one database, each
/// process it once. `message_id` is the id that stays the same when the message is sent again: the header `webhook-id`
/// of Standard Webhooks.
///
/// ```no_run
/// # async fn receive(pool: sqlx::PgPool, message_id: &str) -> sqlx::Result<()> {
/// let mut tx = pool.begin().await?;
/// if hookgate_idempotency::inbox::claim(&mut tx, "shipping", message_id).await? {
///     // Write the effect through `tx`. It commits together with the claim, or not at all.
/// }
/// tx.commit().await
/// # }
/// ```
///
/// If another transaction has claimed the message and is still open, this waits for its end.
///
/// # Errors
///
/// When the database can't be reached, or [`migrate`](crate::migrate) has not run. Then answer with a 5xx, so that the
/// message comes again.
pub async fn claim(connection: &mut PgConnection, subscriber: &str, message_id: &str) -> sqlx::Result<bool> {
    store::claim(connection, subscriber, message_id).await
}

/// Deletes claims that are older than `keep`, in small batches, and returns how many. Keep them longer than any sender
/// can repeat a message, replays by operators included.
///
/// # Errors
///
/// When the database can't be reached. Batches that were already committed are not rolled back.
pub async fn purge(pool: &PgPool, keep: Duration) -> sqlx::Result<u64> {
    let mut total = 0;
    loop {
        let gone = store::purge(pool, keep, BATCH).await?;
        total += gone;
        if gone < BATCH.unsigned_abs() {
            return Ok(total);
        }
    }
}
