//! SQL statements for the `Effect` extractor. Each function runs one statement.

use std::time::Duration;

use sqlx::PgPool;
use uuid::Uuid;

/// Records that the handler is about to make its external call. Returns false if the lease has expired.
pub(crate) async fn begin(pool: &PgPool, id: Uuid, owner: Uuid) -> sqlx::Result<bool> {
    let begun = sqlx::query(
        "update idempotency.keys set began_at = coalesce(began_at, clock_timestamp()), due_at = null
         where id = $1 and owner = $2 and status is null and lease_until > clock_timestamp()",
    )
    .bind(id)
    .bind(owner)
    .execute(pool)
    .await?;
    Ok(begun.rows_affected() == 1)
}

/// Expires the lease now. If the external call has begun, the key becomes uncertain. Otherwise the key is released.
pub(crate) async fn give_back(pool: &PgPool, id: Uuid, owner: Uuid) -> sqlx::Result<()> {
    sqlx::query(sqlx::AssertSqlSafe(super::statements::give_back(
        super::TABLE,
    )))
    .bind(id)
    .bind(owner)
    .execute(pool)
    .await?;
    Ok(())
}

/// A request whose outcome is unknown. The fields are the downstream key, tenant, operation, client's key and seconds
/// since the external call began.
pub(crate) type Row = (Uuid, String, String, String, f64);

/// Returns up to `limit` keys whose external call has an unknown outcome, oldest first.
pub(crate) async fn uncertain(pool: &PgPool, limit: i64) -> sqlx::Result<Vec<Row>> {
    sqlx::query_as(
        "select coalesce(downstream, id), tenant, operation, key, extract(epoch from clock_timestamp() - began_at)::float8
         from idempotency.keys
         where began_at is not null and status is null and lease_until <= clock_timestamp() order by began_at limit $1",
    )
    .bind(limit)
    .fetch_all(pool)
    .await
}

/// Turns an uncertain key into an abandoned claim, which the next request replaces. For the time `kept`, a retry of the
/// same request inherits the downstream key. Returns false if the key is not uncertain.
pub(crate) async fn free(pool: &PgPool, downstream: Uuid, kept: Duration) -> sqlx::Result<bool> {
    let freed = sqlx::query(
        "update idempotency.keys set began_at = null, owner = null, due_at = clock_timestamp() + make_interval(secs => $2)
         where coalesce(downstream, id) = $1 and began_at is not null and status is null and lease_until <= clock_timestamp()",
    )
    .bind(downstream)
    .bind(kept.as_secs_f64())
    .execute(pool)
    .await?;
    Ok(freed.rows_affected() == 1)
}

/// Assigns a key with an unknown outcome to `owner` and returns its id, or `None` if the key is not in that state. The
/// caller must store a response in the same transaction.
pub(crate) async fn take(
    connection: &mut sqlx::PgConnection,
    downstream: Uuid,
    owner: Uuid,
) -> sqlx::Result<Option<Uuid>> {
    sqlx::query_scalar(
        "update idempotency.keys set owner = $2
         where coalesce(downstream, id) = $1 and began_at is not null and status is null and lease_until <= clock_timestamp()
         returning id",
    )
    .bind(downstream)
    .bind(owner)
    .fetch_optional(connection)
    .await
}
