//! Queries for the table `buckets`, which stores the token buckets of rate-limited handlers. A transaction that claims
//! jobs locks the buckets in order of handler name, before any other row.

use chrono::{DateTime, Utc};
use hookgate_store::sql::sql;
use sqlx::{FromRow, PgConnection};

/// The stored state of a token bucket, with the current database time.
#[derive(Debug, Clone, PartialEq, FromRow)]
pub(crate) struct Row {
    pub(crate) handler: String,
    pub(crate) tokens: f64,
    pub(crate) filled_at: DateTime<Utc>,
    pub(crate) now: DateTime<Utc>,
}

/// Locks the buckets of these handlers. If the bucket of `handlers[i]` is missing, it is inserted with `full[i]`
/// tokens. Skips buckets that another gateway has locked while it claims jobs. If that gateway hangs, it must not block
/// this one.
pub(crate) async fn lock(
    conn: &mut PgConnection,
    handlers: &[&str],
    full: &[f64],
) -> sqlx::Result<Vec<Row>> {
    let query = "\
         select handler, tokens, filled_at, clock_timestamp() as now
           from hookgate.buckets where handler = any($1) order by handler for no key update skip locked";
    let mut rows: Vec<Row> = sql!(query, handlers).all(conn).await?;
    if rows.len() < handlers.len() {
        let query = "\
             insert into hookgate.buckets as b (handler, tokens, filled_at)
             select handler, tokens, clock_timestamp() from unnest($1::text[], $2::float8[]) as n(handler, tokens)
              order by handler
                 on conflict (handler) do nothing
             returning handler, tokens, filled_at, filled_at as now";
        let made: Vec<Row> = sql!(query, handlers, full).all(conn).await?;
        rows.extend(made);
    }
    Ok(rows)
}

/// Stores the remaining number of tokens for each bucket. The caller must have locked the buckets.
pub(crate) async fn store_tokens(
    conn: &mut PgConnection,
    left: &[(&str, f64, DateTime<Utc>)],
) -> sqlx::Result<()> {
    let query = "\
         update hookgate.buckets b set tokens = n.tokens, filled_at = greatest(b.filled_at, n.at)
           from unnest($1::text[], $2::float8[], $3::timestamptz[]) as n(handler, tokens, at)
          where b.handler = n.handler";
    sql!(query)
        .bind_column(left, |(handler, ..)| handler)
        .bind_column(left, |(_, tokens, _)| tokens)
        .bind_column(left, |(.., at)| at)
        .run(conn)
        .await
}
