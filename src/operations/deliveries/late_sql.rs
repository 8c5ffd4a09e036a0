//! Lists the deliveries that were recorded long after they were received.

use chrono::{DateTime, Utc};
use sqlx::PgConnection;
use uuid::Uuid;

/// Returns up to `limit` ids of late deliveries that were recorded at or after `from`. The ids are lower than `below`,
/// and the highest comes first.
pub(crate) async fn ids(
    conn: &mut PgConnection,
    from: DateTime<Utc>,
    below: Uuid,
    limit: i64,
) -> sqlx::Result<Vec<Uuid>> {
    sqlx::query_scalar(
        "select delivery from hookgate.late_deliveries
          where recorded_at >= $1 and delivery < $2 order by delivery desc limit $3",
    )
    .bind(from)
    .bind(below)
    .bind(limit)
    .fetch_all(conn)
    .await
}
