//! Lists the daily partitions of `deliveries` and `attempts`, and defines their search indexes.
//!
//! The indexes belong to the partitions, not to their parent. A new day has only the index of terms, and gets those that
//! would slow down recording once it is closed. Postgres keeps them current when a closed day gets a late delivery, a
//! restore or an erasure, and they go with the partition.

use std::time::Duration;

use chrono::NaiveDate;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use super::scan::Range;
use crate::sql::retention::partitions::{CLASSES, first_id, name};
use crate::sql::sql;

/// A partition below this size in bytes gets no indexes and no summaries, because a scan of it is as quick.
pub(super) const MIN_INDEXED_BYTES: i64 = 256 << 10;

/// The SQL expression that the index of terms holds.
pub(super) const TERMS: &str =
    "hookgate.search_terms(provider_id, ordering_key, batch, handler_keys)";

/// A search index of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Index {
    /// By event ids and ordering keys. It is created with the partition.
    Terms,
    Sources,
    /// Attempts by the status of their answer.
    Statuses,
    /// The attempts that have an error.
    Errors,
}

impl Index {
    pub const ALL: [Self; 4] = [Self::Terms, Self::Sources, Self::Statuses, Self::Errors];

    fn parent(self) -> &'static str {
        match self {
            Self::Terms | Self::Sources => "deliveries",
            Self::Statuses | Self::Errors => "attempts",
        }
    }

    fn suffix(self) -> &'static str {
        match self {
            Self::Terms => "terms",
            Self::Sources => "sources",
            Self::Statuses => "statuses",
            Self::Errors => "errors",
        }
    }

    fn definition(self) -> String {
        match self {
            // An insert only appends to the index's pending list, which `clean_pending_list` merges later.
            // The limit is the highest that every platform accepts, because the insert that exceeds it has to do that:
            // <https://www.postgresql.org/docs/current/gin.html#GIN-FAST-UPDATE>.
            Self::Terms => format!("using gin ({TERMS}) with (gin_pending_list_limit = 2097151)"),
            Self::Sources => "(source, id)".to_owned(),
            // Equal entries are stored together: <https://www.postgresql.org/docs/15/btree-implementation.html#BTREE-DEDUPLICATION>.
            Self::Statuses => "(status) where status is not null".to_owned(),
            Self::Errors => "(delivery) where error is not null".to_owned(),
        }
    }
}

/// The statement that gives a new, empty partition of `deliveries` its index of terms.
pub(crate) fn create_terms_index_sql(table: &str) -> String {
    format!(
        "create index if not exists {table}_{} on hookgate.{table} {}",
        Index::Terms.suffix(),
        Index::Terms.definition()
    )
}

/// An attached partition that is not empty.
#[derive(Debug, Clone, FromRow)]
pub struct Partition {
    pub(super) parent: String,
    pub class: String,
    pub day: NaiveDate,
    pub(super) bytes: i64,
    /// The names of its valid indexes.
    indexes: Vec<String>,
}

impl Partition {
    /// The ids of its day.
    pub(super) fn range(&self) -> Range {
        Range::below(
            first_id(self.day),
            self.day.succ_opt().map_or(Uuid::max(), first_id),
        )
    }

    fn table(&self) -> String {
        name(&self.parent, &self.class, self.day)
    }

    fn name_of(&self, index: Index) -> String {
        format!("{}_{}", self.table(), index.suffix())
    }

    pub(super) fn has(&self, index: Index) -> bool {
        self.indexes.contains(&self.name_of(index))
    }

    /// Whether it is large enough for this index, and does not have it.
    pub fn lacks(&self, index: Index) -> bool {
        self.parent == index.parent() && self.bytes >= MIN_INDEXED_BYTES && !self.has(index)
    }

    /// Whether it has an index of terms, and is large enough for that index's pending list to slow down searches.
    pub fn needs_cleaning(&self) -> bool {
        self.bytes >= MIN_INDEXED_BYTES && self.has(Index::Terms)
    }

    /// Merges the pending list into its index of terms. Every search has to read that list in full.
    pub async fn clean_pending_list(&self, conn: &mut PgConnection) -> sqlx::Result<()> {
        let query = "select gin_clean_pending_list(to_regclass('hookgate.' || $1))";
        sql!(query, self.name_of(Index::Terms)).run(conn).await
    }

    /// Builds the index, and first drops what an interrupted build has left. Must run outside a transaction. Neither
    /// statement blocks writers or readers:
    /// <https://www.postgresql.org/docs/current/sql-createindex.html#SQL-CREATEINDEX-CONCURRENTLY>.
    pub async fn build(&self, conn: &mut PgConnection, index: Index) -> sqlx::Result<()> {
        let name = self.name_of(index);
        let table = self.table();
        // No risk of SQL injection: the class is one of `CLASSES`, and the rest is constants and dates.
        for statement in [
            format!("drop index concurrently if exists hookgate.{name}"),
            format!(
                "create index concurrently {name} on hookgate.{table} {}",
                index.definition()
            ),
        ] {
            sqlx::raw_sql(AssertSqlSafe(statement))
                .execute(&mut *conn)
                .await?;
        }
        Ok(())
    }
}

/// Returns the partitions that have rows, oldest first.
pub async fn partitions(conn: &mut PgConnection) -> sqlx::Result<Vec<Partition>> {
    let query = "\
         select * from (
             select t.parent, k.class, to_date(right(c.relname, 8), 'YYYYMMDD') as day, pg_relation_size(c.oid) as bytes,
                    array(select n.relname::text from pg_index x join pg_class n on n.oid = x.indexrelid
                           where x.indrelid = c.oid and x.indisvalid) as indexes
               from unnest($1::text[]) as k(class) cross join unnest(array['deliveries', 'attempts']) as t(parent)
               join pg_inherits i on i.inhparent = ('hookgate.' || t.parent || '_' || k.class)::regclass
               join pg_class c on c.oid = i.inhrelid
              where not i.inhdetachpending and c.relname ~ '_[0-9]{8}$'
             offset 0) p
          where bytes > 0 order by day, class, parent";
    sql!(query, CLASSES.as_slice()).all(conn).await
}

/// Reserves the right to begin a build. Returns `false` if another gateway has it, or a build is running. A build goes
/// on when its gateway has crashed, so only Postgres knows that. Two builds on one table would deadlock.
pub async fn reserve(conn: &mut PgConnection, within: Duration) -> sqlx::Result<bool> {
    let query = "\
         update hookgate.index_builds set reserved_until = clock_timestamp() + $1
          where reserved_until not between clock_timestamp() and clock_timestamp() + $1
            and not exists (select from pg_stat_activity
                             where datname = current_database() and state = 'active'
                               and query ~ '^(create|drop) index concurrently .*hookgate[.](deliveries|attempts)_')";
    Ok(sql!(query, within).affected(conn).await? == 1)
}

/// Lets the next build begin.
pub async fn release(conn: &mut PgConnection) -> sqlx::Result<()> {
    sql!("update hookgate.index_builds set reserved_until = '-infinity'")
        .run(conn)
        .await
}

/// Gives a session of its own the time for a build, which also waits for every older transaction. Behind a pooler, these
/// settings would reach other clients.
pub async fn allow_time(conn: &mut PgConnection, longest: Duration) -> sqlx::Result<()> {
    let query = "\
         select set_config('statement_timeout', $1, false), set_config('lock_timeout', '5min', false),
                set_config('max_parallel_maintenance_workers', '0', false)";
    sql!(query, format!("{}s", longest.as_secs()))
        .run(conn)
        .await
}
