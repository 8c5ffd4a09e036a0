//! `once`: the business keys that handlers have processed.

use sqlx::PgConnection;
use uuid::Uuid;

/// Notes the key as processed, together with everything else in the handler's transaction. Returns false if it was processed
/// before. If another transaction has noted it and is still open, this waits for its end.
pub(crate) async fn claim(conn: &mut PgConnection, key: Uuid, delivery: Uuid) -> sqlx::Result<bool> {
    let noted = sqlx::query("insert into hookgate.once (key, delivery) values ($1, $2) on conflict do nothing")
        .bind(key)
        .bind(delivery)
        .execute(&mut *conn)
        .await?;
    if noted.rows_affected() == 1 {
        return Ok(true);
    }
    // Link the key to the newest delivery, so that it is kept as long as that delivery can be replayed.
    sqlx::query("update hookgate.once set delivery = $2 where key = $1 and delivery < $2")
        .bind(key)
        .bind(delivery)
        .execute(conn)
        .await?;
    Ok(false)
}
