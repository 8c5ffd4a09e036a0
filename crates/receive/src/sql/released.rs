//! Queries that find out whether the events of a quarantined request were recorded from another request.

use hookgate_store::sql::sql;
use sqlx::{FromRow, PgConnection};
use uuid::Uuid;

#[derive(Debug, FromRow)]
pub(crate) struct StoredReceipt {
    pub(crate) key: [u8; 16],
    pub(crate) fingerprint: [u8; 16],
    pub(crate) delivery: Uuid,
}

pub(crate) async fn receipts(
    conn: &mut PgConnection,
    source: &str,
    keys: &[[u8; 16]],
) -> sqlx::Result<Vec<StoredReceipt>> {
    let query = "\
         select key, fingerprint, delivery from hookgate.receipts
          where source = (select id from hookgate.sources where name = $1) and key = any($2)";
    sql!(query, source)
        .bind_column(keys, |key| key.as_slice())
        .all(conn)
        .await
}

/// The source's first `limit` deliveries after `after` whose events have no id.
pub(crate) async fn deliveries_without_id(
    conn: &mut PgConnection,
    source: &str,
    after: Uuid,
    limit: i64,
) -> sqlx::Result<Vec<Uuid>> {
    let query = "\
         select id from hookgate.deliveries
          where source = (select id from hookgate.sources where name = $1) and id > $2 and no_dedup
          order by id limit $3";
    sql!(query, source, after, limit).values(conn).await
}
