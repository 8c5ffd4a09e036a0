//! SQL statements for the `inbox` table, which records the messages that each consumer has processed.

use std::time::Duration;

use sqlx::{PgConnection, PgPool};

/// Marks a message as processed. Returns false if it was already marked.
pub(crate) async fn claim(
    connection: &mut PgConnection,
    subscriber: &str,
    message: &str,
) -> sqlx::Result<bool> {
    let claimed =
        sqlx::query("insert into idempotency.inbox (subscriber, message) values ($1, $2) on conflict do nothing")
            .bind(subscriber)
            .bind(message)
            .execute(connection)
            .await?;
    Ok(claimed.rows_affected() == 1)
}

/// Deletes up to `limit` inbox entries that are older than `keep`, oldest first.
pub(crate) async fn purge(pool: &PgPool, keep: Duration, limit: i64) -> sqlx::Result<u64> {
    let gone = sqlx::query(
        "delete from idempotency.inbox
         where ctid = any(array(select ctid from idempotency.inbox where claimed_at < now() - $1 * interval '1 second'
                                order by claimed_at limit $2 for update skip locked))",
    )
    .bind(keep.as_secs_f64())
    .bind(limit)
    .execute(pool)
    .await?;
    Ok(gone.rows_affected())
}
