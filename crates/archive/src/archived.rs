//! Applies the filters of erasures and legal holds to deliveries that are in the archive. Their columns come as JSON, so
//! that the same SQL selects them as selects those in Postgres.

use hookgate_store::sql::ordering::ordering_keys::{KEYS, Unread, is_unread, places};
use hookgate_store::sql::retention::erase::{Member, kind};
use hookgate_store::sql::retention::scope::{Scope, covers, from_parameters, is_held};
use hookgate_store::sql::sql;
use serde_json::Value;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

/// SQL: the deliveries `d` that $1 describes, each with its source `s`. None of them is erased.
const DELIVERIES_FROM_JSON: &str = "(
    select r.*, (select id from hookgate.sources where name = r.source_name) as source, null::timestamptz as erased_at
      from jsonb_to_recordset($1) as r(id uuid, retention text, source_name text, received_at timestamptz, provider_id text,
                                       event_type text, ordering_key text, batch jsonb, handler_keys jsonb)) d
    left join hookgate.sources s on s.id = d.source";

/// Returns those of the deliveries that may have a handler's key which is not stored.
pub async fn unread(conn: &mut PgConnection, deliveries: &Value) -> sqlx::Result<Vec<Unread>> {
    let query = format!(
        "select d.id, d.retention, {} from {DELIVERIES_FROM_JSON} where {}",
        places(),
        is_unread()
    );
    sql!(AssertSqlSafe(query), deliveries).all(conn).await
}

/// An archived delivery as an erasure sees it.
#[derive(Debug, Clone, FromRow)]
pub struct ArchivedDelivery {
    #[sqlx(flatten)]
    pub member: Member,
    /// `None` if the database does not know the source.
    pub source: Option<i32>,
    pub keys: Vec<String>,
    /// Whether Postgres has the delivery too, erased or not.
    pub is_stored: bool,
}

/// Describes the deliveries, whose ids range from `first` to `last`.
pub async fn describe(
    conn: &mut PgConnection,
    deliveries: &Value,
    scope: &Scope,
    (first, last): (Uuid, Uuid),
) -> sqlx::Result<Vec<ArchivedDelivery>> {
    let query = format!(
        "select d.id, d.received_at, coalesce({}, false) as matches, {} as held, false as busy, true as cancellable, {},
                d.source, array(select k.key from {KEYS} where k.key is not null) as keys,
                -- A scalar subquery makes one index lookup per row, and the range leaves one day's partitions.
                (select x.id from hookgate.deliveries x
                  where (x.id, x.retention) = (d.id, d.retention) and x.id between $9 and $10) is not null as is_stored
           from {DELIVERIES_FROM_JSON} cross join {} f",
        covers("f"),
        is_held(),
        kind(),
        from_parameters(2)
    );
    sql!(AssertSqlSafe(query), deliveries, scope, first, last)
        .all(conn)
        .await
}

/// Returns the source and the id of each delivery that a receipt with this key names, or named not long ago.
pub async fn find_by_receipt(
    conn: &mut PgConnection,
    key: &[u8; 16],
) -> sqlx::Result<Vec<(String, Uuid)>> {
    let query = "\
         select s.name, r.delivery from hookgate.sources s join hookgate.receipts r on r.source = s.id and r.key = $1
          union
         select s.name, r.delivery from hookgate.sources s join hookgate.expired_receipts r on r.source = s.id and r.key = $1";
    sql!(query, key.as_slice()).all(conn).await
}

/// Returns the number of the oldest erasure that waits because the archive has failed, and the cause.
pub async fn failing_erasure(conn: &mut PgConnection) -> sqlx::Result<Vec<(i64, String)>> {
    let query = "\
         select id, archive_error from hookgate.erasures
          where state = 'running' and waits_for is not null and archive_error is not null order by id limit 1";
    sql!(query).all(conn).await
}
