//! Searches the audit trail, which records who changed what, and when.

use chrono::{DateTime, Utc};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use sqlx::{FromRow, PgConnection};

use crate::store::search::Stamp;

/// An audit log entry, which records one change made by an operator.
#[derive(Debug, Clone, PartialEq, Serialize, FromRow, JsonSchema)]
#[schemars(rename = "AuditEntry")]
pub(crate) struct AuditRow {
    pub(crate) id: i64,
    pub(crate) at: Stamp,
    /// The name of the token that was used, or `local`.
    pub(crate) actor: String,
    pub(crate) action: String,
    /// The changed object, such as a delivery's id or a handler's name.
    pub(crate) object: String,
    /// Details of the change. For a state change, `before` and `after` contain the old and the new state.
    pub(crate) detail: Value,
}

/// Selects audit entries. `None` matches any value. The string fields are LIKE patterns.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Filter {
    pub(crate) actor: Option<String>,
    pub(crate) action: Option<String>,
    pub(crate) object: Option<String>,
    pub(crate) after: Option<DateTime<Utc>>,
    pub(crate) before: Option<DateTime<Utc>>,
}

impl Filter {
    /// Whether no filter is set. A search scans a limited number of entries, so with a filter, any page may have fewer
    /// results than requested. Without a filter, this happens only on the last page.
    pub(crate) fn is_open(&self) -> bool {
        *self == Self::default()
    }
}

/// Scans up to `examined` audit entries backwards by primary key, starting below the id `below`. Returns the newest
/// `limit` matches.
pub(crate) async fn list(
    conn: &mut PgConnection,
    below: i64,
    examined: i64,
    filter: &Filter,
    limit: i64,
) -> sqlx::Result<Vec<AuditRow>> {
    sqlx::query_as(
        "select id, at, actor, action, object, detail
           from (select * from hookgate.audit where id < $1 order by id desc limit $2) a
          where ($3::text is null or actor like $3)
            and ($4::text is null or action like $4)
            and ($5::text is null or object like $5)
            and ($6::timestamptz is null or at >= $6)
            and ($7::timestamptz is null or at < $7)
          order by id desc
          limit $8",
    )
    .bind(below)
    .bind(examined)
    .bind(&filter.actor)
    .bind(&filter.action)
    .bind(&filter.object)
    .bind(filter.after)
    .bind(filter.before)
    .bind(limit)
    .fetch_all(conn)
    .await
}

/// Returns the id and time of the `rows`-th newest audit entry below the id `below`, or `None` if there are too few.
pub(crate) async fn nth(conn: &mut PgConnection, below: i64, rows: i64) -> sqlx::Result<Option<(i64, DateTime<Utc>)>> {
    sqlx::query_as("select id, at from hookgate.audit where id < $1 order by id desc offset $2 - 1 limit 1")
        .bind(below)
        .bind(rows)
        .fetch_optional(conn)
        .await
}
