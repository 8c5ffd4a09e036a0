//! Lets a statement go through a table a range of pages at a time, without an index.

use sqlx::PgConnection;

use crate::sql::sql;

/// SQL condition: the row is on a page from `$1` up to, but not including, `$2`.
pub const ON_PAGES: &str = "ctid >= format('(%s,0)', $1)::tid and ctid < format('(%s,0)', $2)::tid";

/// Those of hookgate's tables that have no pages, and so no rows. Partitioned tables and partitions are left out.
pub async fn empty_tables(conn: &mut PgConnection) -> sqlx::Result<Vec<String>> {
    let query = "\
         select relname::text from pg_class
          where case when relnamespace = 'hookgate'::regnamespace and relkind = 'r' and not relispartition
                     then pg_relation_size(oid) = 0 end";
    sql!(query).values(conn).await
}

/// The number of pages in one of hookgate's tables.
pub async fn count(conn: &mut PgConnection, table: &str) -> sqlx::Result<i64> {
    let query = "select pg_relation_size(('hookgate.' || $1)::regclass) / current_setting('block_size')::bigint";
    sql!(query, table).value(conn).await
}
