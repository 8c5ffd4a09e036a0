//! Queries that detect a restart, failover or restore of the database, for `database/continuity.rs`.
//!
//! An [`Incarnation`] shows that the server or its files have changed. Each process also increments a *restore counter*
//! in the table `marks`. If that is lower than the process remembers, commits were lost.
//!
//! The queries of the pools' health checks are not prepared, so that they work behind any pooler without a transaction.

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use sqlx::{AssertSqlSafe, FromRow, PgConnection, Row};
use uuid::Uuid;

use super::session::IS_USABLE;
use crate::sql::admin::notices;
use crate::sql::{Piggyback, sql};

/// One database in one run of one server. No copy, standby or restored backup on another server has the same place.
#[derive(Debug, Clone, PartialEq, Eq, FromRow, Serialize, Deserialize)]
pub struct ServerRun {
    /// When the server started, in microseconds.
    pub started: i64,
    pub database: String,
}

/// What a restart, a failover or a restore changes. It is read without a lock.
#[derive(Debug, Clone, PartialEq, Eq, FromRow)]
pub struct Incarnation {
    #[sqlx(flatten)]
    pub place: ServerRun,
    /// The id of the table `registry`. It changes when the table is created again.
    pub table_id: Option<i64>,
    /// That table's file, which `VACUUM FULL` and `TRUNCATE` change too:
    /// <https://www.postgresql.org/docs/current/storage-file-layout.html>
    pub file: Option<String>,
}

/// Returns the same as [`super::session::is_usable`], and the incarnation.
pub async fn read_incarnation(conn: &mut PgConnection) -> sqlx::Result<(bool, Incarnation)> {
    let query = format!(
        "{IS_USABLE}, (extract(epoch from pg_postmaster_start_time()) * 1000000)::bigint as started,
         current_database()::text as database, pg_relation_filepath(to_regclass('hookgate.registry')) as file,
         to_regclass('hookgate.registry')::oid::bigint as table_id"
    );
    let row = sqlx::raw_sql(AssertSqlSafe(query)).fetch_one(conn).await?;
    Ok((row.try_get(0)?, Incarnation::from_row(&row)?))
}

/// The ids of the cluster and the database, which a restart and a failover keep. `None` if the role may not read them.
pub async fn cluster(conn: &mut PgConnection) -> sqlx::Result<Option<String>> {
    if !query_unprepared::<bool>(
        conn,
        "select has_function_privilege('pg_control_system()', 'execute')".into(),
    )
    .await?
    {
        return Ok(None);
    }
    let query = "select system_identifier || '/' || d.oid from pg_control_system(), pg_database d
                  where datname = current_database()";
    query_unprepared(conn, query.into()).await
}

/// The timeline, which grows when a standby is promoted, but not when a copy of the files is started. It begins the name
/// of a WAL file: <https://www.postgresql.org/docs/current/continuous-archiving.html#BACKUP-TIMELINES>
pub async fn timeline(conn: &mut PgConnection) -> sqlx::Result<Option<u32>> {
    match query_unprepared::<String>(
        conn,
        "select left(pg_walfile_name(pg_current_wal_lsn()), 8)".into(),
    )
    .await
    {
        Ok(digits) => Ok(u32::from_str_radix(&digits, 16).ok()),
        // Some managed servers have no WAL files.
        Err(sqlx::Error::Database(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Whether a restore has not finished yet. It creates triggers after all data and indexes, in the order of
/// `dbObjectTypePriority`: <https://github.com/postgres/postgres/blob/master/src/bin/pg_dump/pg_dump_sort.c>
///
/// With `--jobs` that order does not hold. So a session of `pg_restore` counts too, if the tables `are_new` or one of
/// them lacks its primary key. Otherwise it may be loading other tables.
pub(crate) async fn is_being_restored(
    conn: &mut PgConnection,
    are_new: bool,
) -> sqlx::Result<bool> {
    let query = format!(
        "select not exists (select from pg_trigger where tgrelid = to_regclass('hookgate.outbox') and tgname = 'stamp_commit')
             or exists (select from pg_stat_activity where datname = current_database() and application_name = 'pg_restore')
                and ({are_new} or exists (
                       select from pg_class t
                        where relnamespace = to_regnamespace('hookgate') and relkind in ('r', 'p') and not relispartition
                          and relname <> 'copies'
                          and not exists (select from pg_index where indrelid = t.oid and indisprimary and indisvalid)))"
    );
    query_unprepared(conn, query).await
}

/// A process's counter, or 0 if it has none.
pub async fn read_counter(conn: &mut PgConnection, process: Uuid) -> sqlx::Result<i64> {
    query_unprepared(
        conn,
        format!(
            "select coalesce((select mark from hookgate.marks where process = '{process}'), 0)"
        ),
    )
    .await
}

pub(crate) async fn has_delivery(conn: &mut PgConnection, id: Uuid) -> sqlx::Result<bool> {
    query_unprepared(
        conn,
        format!("select exists (select from hookgate.deliveries where id = '{id}')"),
    )
    .await
}

pub(crate) async fn has_proxy_key(conn: &mut PgConnection, id: Uuid) -> sqlx::Result<bool> {
    query_unprepared(
        conn,
        format!("select exists (select from hookgate.proxy_keys where id = '{id}')"),
    )
    .await
}

/// Records that the process has found everything that it committed at `previous`. Approvals become valid again once it is
/// certain that none was used in a lost commit. Returns `false` if the data was reloaded from a dump.
pub(crate) async fn confirm(
    conn: &mut PgConnection,
    process: Uuid,
    previous: &ServerRun,
) -> sqlx::Result<bool> {
    query_unprepared(
        conn,
        format!(
            "select hookgate.confirm_continuity('{process}', {})",
            previous.started
        ),
    )
    .await
}

/// Records that the process has shut down, so that the others don't wait for its confirmation after a failover.
pub(crate) async fn record_stopped(
    conn: &mut PgConnection,
    process: Uuid,
    counter: i64,
) -> sqlx::Result<()> {
    sql!(
        "update hookgate.marks set has_stopped = true where process = $1 and mark >= $2",
        process,
        counter
    )
    .run(conn)
    .await
}

/// `query` must contain no input but ids and numbers.
async fn query_unprepared<T: crate::sql::DecodeValue>(
    conn: &mut PgConnection,
    query: String,
) -> sqlx::Result<T> {
    sqlx::raw_sql(AssertSqlSafe(query))
        .fetch_one(conn)
        .await?
        .try_get(0)
}

/// Increments a process's counter and returns it. Returns no row if the counter is below `at_least`.
pub(crate) fn increment_statement(process: Uuid, at_least: i64) -> Piggyback {
    let query = "\
         update hookgate.marks set mark = mark + 1, at = clock_timestamp() where process = $1 and mark >= $2
         returning mark";
    Piggyback::new("restore_counter", query)
        .bind(process)
        .bind(at_least)
}

/// Gives a process a counter above `last` and the one that may have followed it, and returns it.
/// `lost_deliveries` is set if the database went back.
pub(crate) async fn set(
    conn: &mut PgConnection,
    process: Uuid,
    last: i64,
    lost_deliveries: Option<bool>,
) -> sqlx::Result<i64> {
    record_files(conn, true).await?;
    if lost_deliveries.is_some() {
        record_restore(conn).await?;
    } else if last == 0 {
        record_unwatched_start(conn).await?;
    }
    discount_downtime(conn).await?;

    let query = "\
         with ended as (delete from hookgate.marks where at < now() - interval '90 days' and process <> $1)
         insert into hookgate.marks as m (process, mark, went_back_at, lost_deliveries, run)
         values ($1, $2 + 2, case when $3::boolean is not null then clock_timestamp() end, coalesce($3, false),
                 hookgate.database_run())
             on conflict (process) do update
            set mark = greatest(m.mark + 1, excluded.mark), at = excluded.at, run = excluded.run,
                went_back_at = coalesce(excluded.went_back_at, m.went_back_at),
                went_back_to = case when $3 is null then m.went_back_to else m.at end,
                lost_deliveries = coalesce($3, m.lost_deliveries)
         returning mark";
    sql!(query, process, last, lost_deliveries)
        .value(conn)
        .await
}

/// A source can't deliver while all gateways are stopped, so that time must not count as its silence.
async fn discount_downtime(conn: &mut PgConnection) -> sqlx::Result<()> {
    let query = "\
         update hookgate.arrivals a set last_at = least(now(), a.last_at + downtime), first_at = a.first_at + downtime
           from (select now() - max(at) as downtime from hookgate.marks) m
          where downtime > interval '1 minute'";
    sql!(query).run(conn).await
}

/// Records that the database lacks what an earlier process has written, though it is not known since when.
pub async fn record_behind(conn: &mut PgConnection, process: Uuid) -> sqlx::Result<()> {
    let query = "update hookgate.marks set went_back_at = clock_timestamp() where process = $1 and went_back_at is null";
    sql!(query, process).run(conn).await?;
    record_restore(conn).await
}

/// Records if the database's files are others. A process that `is_joining` can't tell whether that has lost commits.
pub async fn record_files(conn: &mut PgConnection, is_joining: bool) -> sqlx::Result<()> {
    let query = "\
         insert into hookgate.files_seen as r (only_row)
         select true where not exists (select from hookgate.files_seen where files = (select hookgate.database_files()))
             on conflict (only_row) do update
            set files = excluded.files, changed_at = clock_timestamp(),
                restored_at = case when $1 then clock_timestamp() else r.restored_at end
          where r.files <> excluded.files";
    sql!(query, is_joining).run(conn).await
}

async fn record_restore(conn: &mut PgConnection) -> sqlx::Result<()> {
    sql!("select hookgate.note_restore()").run(conn).await
}

/// Only a process that outlives a start of Postgres can tell it from a restored snapshot. Commands and proxies depend on that.
async fn record_unwatched_start(conn: &mut PgConnection) -> sqlx::Result<()> {
    let query = "\
         select max(at) from hookgate.marks
         having max(at) < pg_postmaster_start_time()
            and not exists (select from hookgate.files_seen where restored_at > pg_postmaster_start_time())
            and (exists (select from hookgate.proxies) or exists (select from hookgate.sources where provider = 'api'))";
    let Some::<DateTime<Utc>>(seen) = sql!(query).optional_value(&mut *conn).await? else {
        return Ok(());
    };
    notices::record(
        conn,
        notices::UNWATCHED,
        "database",
        &seen.format("%Y-%m-%d %H:%M UTC").to_string(),
    )
    .await
}

/// That processes have found the database behind.
#[derive(Debug, FromRow)]
pub struct DataLoss {
    pub at: DateTime<Utc>,
    /// A time up to which the database has everything, if one is known.
    pub to: Option<DateTime<Utc>>,
    pub lost_deliveries: bool,
    pub is_in_last_hour: bool,
}

/// What processes have found in the last day.
pub async fn recent_data_loss(conn: &mut PgConnection) -> sqlx::Result<Option<DataLoss>> {
    let query = "\
         select max(went_back_at) as at, min(went_back_to) as to, bool_or(lost_deliveries) as lost_deliveries,
                max(went_back_at) > now() - interval '1 hour' as is_in_last_hour
           from hookgate.marks where went_back_at > now() - interval '1 day' having count(*) > 0";
    sql!(query).optional(conn).await
}

#[cfg(test)]
mod tests {
    use hookgate_testkit::postgres::database;
    use sqlx::Executor as _;

    use super::*;

    #[tokio::test]
    async fn rewritten_tables_are_the_same_data_but_reloaded_rows_are_not() {
        let database = database().await;
        let pool = database.pool().await;
        let mut conn = pool.acquire().await.unwrap();
        let process = Uuid::new_v4();
        set(&mut conn, process, 0, None).await.unwrap();
        let (_, before) = read_incarnation(&mut conn).await.unwrap();

        conn.execute(
            "vacuum (full, freeze) hookgate.migrations, hookgate.proxy_holds, hookgate.registry",
        )
        .await
        .unwrap();
        assert_eq!(
            read_incarnation(&mut conn).await.unwrap().1.table_id,
            before.table_id
        );
        assert!(confirm(&mut conn, process, &before.place).await.unwrap());

        let reload = "create temporary table dumped as table hookgate.migrations;
                      truncate hookgate.migrations;
                      insert into hookgate.migrations table dumped";
        conn.execute(reload).await.unwrap();
        assert!(!confirm(&mut conn, process, &before.place).await.unwrap());
    }
}
