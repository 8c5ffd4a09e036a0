//! Queries for the identity of a handler, which is its row in `handlers`. A rename changes the name in that row.

use sqlx::{AssertSqlSafe, FromRow, PgConnection};

use crate::sql::sql;

/// The tables and columns that refer to a handler by its name.
const NAME_COLUMNS: [(&str, &str); 6] = [
    ("buckets", "handler"),
    ("tenant_buckets", "handler"),
    ("streaks", "handler"),
    ("backfills", "forward"),
    ("table_coverage", "forward"),
    ("table_writes", "forward"),
];

/// What a stored handler can be recognised by.
#[derive(Debug, Clone, Default, FromRow)]
pub struct Identity {
    pub name: String,
    pub former_names: Vec<String>,
    pub kind: String,
    pub sources: String,
    pub patterns: Vec<String>,
    pub condition: Option<serde_json::Value>,
    pub destination: Option<String>,
    pub release: i64,
    pub is_retired: bool,
    pub is_replaced: bool,
}

pub async fn all(conn: &mut PgConnection) -> sqlx::Result<Vec<Identity>> {
    let query = "\
         select name, former_names, kind, sources, patterns, routing -> 'when' as condition, destination, release,
                retired_at is not null as is_retired, replaced_at is not null as is_replaced
           from hookgate.handlers order by id";
    sql!(query).all(conn).await
}

/// Renames a handler. No handler has the name `new`. The caller has locked the registry, and increments its generation.
pub async fn rename(conn: &mut PgConnection, old: &str, new: &str) -> sqlx::Result<()> {
    let query = "\
         with digest as (
             delete from hookgate.setting_digests where kind = 'handler' and name = $1
         ), replay as (
             update hookgate.replays set handlers = array_replace(handlers, $1, $2) where $1 = any(handlers)
         ), breaker as (
             update hookgate.breakers b set name = left(name, -length($1)) || $2
              where right(name, length($1) + 1) = '#' || $1
                and not exists (select from hookgate.breakers where name = left(b.name, -length($1)) || $2)
         )
         update hookgate.handlers
            set name = $2, key_name = coalesce(key_name, name), former_names = array_remove(former_names, $2) || name
          where name = $1";
    sql!(query, old, new).run(conn).await?;

    for (table, column) in NAME_COLUMNS {
        let delete = format!("delete from hookgate.{table} where {column} = $1");
        sql!(AssertSqlSafe(delete), new).run(conn).await?;
        let update = format!("update hookgate.{table} set {column} = $2 where {column} = $1");
        sql!(AssertSqlSafe(update), old, new).run(conn).await?;
    }
    Ok(())
}

/// Stores the destinations of forwards. Call it once the handlers are stored.
pub async fn set_destinations(
    conn: &mut PgConnection,
    destinations: &[(&str, Option<&str>)],
    release: i64,
) -> sqlx::Result<()> {
    let query = "\
         update hookgate.handlers h set destination = w.destination
           from unnest($2::text[], $3::text[]) as w(name, destination)
          where h.name = w.name and h.release = $1 and h.destination is distinct from w.destination";
    sql!(query, release)
        .bind_column(destinations, |(name, _)| *name)
        .bind_column(destinations, |(_, destination)| *destination)
        .run(conn)
        .await
}

/// If a new handler has taken the former name of another, gives it idempotency keys of its own.
pub async fn separate_reused_names(conn: &mut PgConnection) -> sqlx::Result<()> {
    let keys = "\
         update hookgate.handlers set key_name = name || '#' || id
          where key_name is null and name in (select key_name from hookgate.handlers)";
    sql!(keys).run(conn).await?;

    let names = "\
         update hookgate.handlers
            set former_names = array(select unnest(former_names) except select name from hookgate.handlers)
          where former_names && array(select name from hookgate.handlers)";
    sql!(names).run(conn).await
}

/// The name from which a handler's idempotency keys are derived.
pub async fn key_name(conn: &mut PgConnection, handler: &str) -> sqlx::Result<String> {
    let query = "select coalesce((select key_name from hookgate.handlers where name = $1), $1)";
    sql!(query, handler).value(conn).await
}

/// Each current or former name of a handler that has been renamed, with its [`key_name`].
pub(crate) async fn key_names(conn: &mut PgConnection) -> sqlx::Result<Vec<(String, String)>> {
    let query = "select unnest(former_names || name), key_name from hookgate.handlers where key_name is not null";
    sql!(query).all(conn).await
}
