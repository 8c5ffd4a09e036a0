//! Finds the session that keeps vacuum from removing dead rows.

use sqlx::{FromRow, PgConnection};

/// The oldest open snapshot of this database.
#[derive(Debug, Clone, PartialEq, FromRow)]
pub(crate) struct Oldest {
    /// Identifies the session or prepared transaction. The query text is omitted, because it may contain sensitive
    /// data.
    pub(crate) holder: String,
    pub(crate) seconds: f64,
}

/// Finds the session or prepared transaction with the oldest snapshot. Other users' sessions are visible only with the
/// role `pg_read_all_stats`.
pub(crate) async fn oldest(conn: &mut PgConnection) -> sqlx::Result<Option<Oldest>> {
    sqlx::query_as(
        "select holder, extract(epoch from clock_timestamp() - since)::float8 as seconds
           from (select format('session %s, user %s, application %s', pid, usename, application_name),
                        xact_start
                   from pg_stat_activity
                  where datname = current_database() and pid <> pg_backend_pid() and xact_start is not null
                    and (backend_xmin is not null or backend_xid is not null) and backend_type <> 'autovacuum worker'
                  union all
                 select format('prepared transaction %s, user %s', gid, owner), prepared
                   from pg_prepared_xacts where database = current_database()) as open(holder, since)
          order by since limit 1",
    )
    .fetch_optional(conn)
    .await
}
