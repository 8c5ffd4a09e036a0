//! Lists stored refused requests, without their payloads.

use schemars::JsonSchema;
use serde::Serialize;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use crate::operations::deliveries::sql::Range;
use crate::store::search::Stamp;

/// The summary of a refused request, as shown in lists.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, FromRow, JsonSchema)]
#[schemars(rename = "RefusalSummary")]
pub(crate) struct Summary {
    pub(crate) id: Uuid,
    pub(crate) at: Stamp,
    pub(crate) source: String,
    pub(crate) reason: String,
    pub(crate) peer: String,
    /// The size of the body in bytes.
    pub(crate) size: i32,
}

/// Filters refused requests. The id range is passed separately.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Filter {
    pub(crate) source: Option<String>,
    pub(crate) reason: Option<String>,
    pub(crate) ids: Option<Vec<Uuid>>,
}

const CHOSEN: &str = "from hookgate.refusals r join hookgate.sources s on s.id = r.source
    where r.id >= $1 and r.id < $2 and ($3::text is null or s.name = $3) and ($4::text is null or r.reason = $4)
      and ($5::uuid[] is null or r.id = any($5))";

/// Returns the newest `limit` matches, newest first. The body size excludes the 40 bytes that encryption adds.
pub(crate) async fn list(
    conn: &mut PgConnection,
    range: Range,
    filter: &Filter,
    limit: i64,
) -> sqlx::Result<Vec<Summary>> {
    let sql = format!(
        "select r.id, r.received_at as at, s.name as source, r.reason, r.peer,
                octet_length(r.body) - case when r.data_key is null then 0 else 40 end as size
           {CHOSEN} order by r.id desc limit $6"
    );
    let query = sqlx::query_as(AssertSqlSafe(sql)).bind(range.from).bind(range.below);
    query.bind(&filter.source).bind(&filter.reason).bind(&filter.ids).bind(limit).fetch_all(conn).await
}

/// The ids of the oldest `limit` requests, oldest first.
pub(crate) async fn oldest(
    conn: &mut PgConnection,
    range: Range,
    filter: &Filter,
    limit: i64,
) -> sqlx::Result<Vec<Uuid>> {
    let sql = format!("select r.id {CHOSEN} order by r.id limit $6");
    let query = sqlx::query_scalar(AssertSqlSafe(sql)).bind(range.from).bind(range.below);
    query.bind(&filter.source).bind(&filter.reason).bind(&filter.ids).bind(limit).fetch_all(conn).await
}

/// Counts the refused requests in the range that match the filter.
pub(crate) async fn count(conn: &mut PgConnection, range: Range, filter: &Filter) -> sqlx::Result<i64> {
    let sql = format!("select count(*) {CHOSEN}");
    let query = sqlx::query_scalar(AssertSqlSafe(sql)).bind(range.from).bind(range.below);
    query.bind(&filter.source).bind(&filter.reason).bind(&filter.ids).fetch_one(conn).await
}
