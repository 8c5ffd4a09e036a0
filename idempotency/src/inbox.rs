//! Records which messages a consumer has processed, so that the consumer can skip duplicates.

use std::time::Duration;

use sqlx::{PgConnection, PgPool};

use crate::store::inbox as store;

/// The maximum number of rows that one transaction deletes. It is small, so that locks are held only briefly.
const BATCH: i64 = 500;

/// Marks a message as processed, in the consumer's transaction. Returns false if the message was already processed. In
/// that case, acknowledge the message without processing it again.
///
/// `subscriber` names the consumer. Several consumers of one message, such as two services on one database, each
/// process it once. `message_id` must stay the same when the message is sent again. With Standard Webhooks, use the
/// header `webhook-id`.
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
/// If another transaction has claimed the message and is still open, this function waits until that transaction ends.
///
/// # Errors
///
/// When the database can't be reached, or [`migrate`](crate::migrate) has not run. In that case, respond with a 5xx, so
/// that the sender retries.
pub async fn claim(
    connection: &mut PgConnection,
    subscriber: &str,
    message_id: &str,
) -> sqlx::Result<bool> {
    store::claim(connection, subscriber, message_id).await
}

/// Deletes claims that are older than `keep`, in small batches, and returns how many were deleted. `keep` must be
/// longer than the time during which a message can be resent, including by an operator's replay.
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
