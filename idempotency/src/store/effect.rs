//! The SQL of effects. Each function is one statement that commits by itself.

use sqlx::PgPool;
use uuid::Uuid;

/// Records that the effect may happen from now on. Returns false if the lease has expired.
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

/// Ends the lease. The key becomes uncertain if its effect has begun, and free otherwise.
pub(crate) async fn give_back(pool: &PgPool, id: Uuid, owner: Uuid) -> sqlx::Result<()> {
    sqlx::query(
        "update idempotency.keys set lease_until = clock_timestamp() where id = $1 and owner = $2 and status is null",
    )
    .bind(id)
    .bind(owner)
    .execute(pool)
    .await?;
    Ok(())
}

/// An uncertain key: downstream key, tenant, operation, key, seconds since the effect began.
pub(crate) type Row = (Uuid, String, String, String, f64);

/// The oldest uncertain keys.
pub(crate) async fn uncertain(pool: &PgPool, limit: i64) -> sqlx::Result<Vec<Row>> {
    sqlx::query_as(
        "select id, tenant, operation, key, extract(epoch from clock_timestamp() - began_at)::float8 from idempotency.keys
         where began_at is not null and status is null and lease_until <= clock_timestamp() order by began_at limit $1",
    )
    .bind(limit)
    .fetch_all(pool)
    .await
}

/// Deletes an uncertain key. Returns false if the key is not uncertain.
pub(crate) async fn free(pool: &PgPool, id: Uuid) -> sqlx::Result<bool> {
    let freed = sqlx::query(
        "delete from idempotency.keys
         where id = $1 and began_at is not null and status is null and lease_until <= clock_timestamp()",
    )
    .bind(id)
    .execute(pool)
    .await?;
    Ok(freed.rows_affected() == 1)
}

/// Gives an uncertain key to `owner`, who finishes it in the same transaction. Returns false if the key is not
/// uncertain.
pub(crate) async fn take(connection: &mut sqlx::PgConnection, id: Uuid, owner: Uuid) -> sqlx::Result<bool> {
    let taken = sqlx::query(
        "update idempotency.keys set owner = $2
         where id = $1 and began_at is not null and status is null and lease_until <= clock_timestamp()",
    )
    .bind(id)
    .bind(owner)
    .execute(connection)
    .await?;
    Ok(taken.rows_affected() == 1)
}
