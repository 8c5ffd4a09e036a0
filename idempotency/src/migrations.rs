//! Applies migrations while other processes migrate or use the same database. The hookgate gateway does it this way too.
//!
//! sqlx's own migrator keeps a lock in its session, which a pooler in transaction mode hands to other clients. It also
//! obeys the session's time limits, and refuses a schema of a newer release. Here each step is one transaction that
//! holds the lock and lifts the limits. No statement is prepared, so nothing stays in the session.

use std::pin::Pin;
use std::time::{Duration, Instant};

use sqlx::migrate::{Migrate, MigrateError, Migration, Migrator};
use sqlx::postgres::PgRow;
use sqlx::{AssertSqlSafe, Executor, PgConnection, PgPool, Postgres, Row, Transaction};

/// Begins a transaction at the level `read committed`, so that a step sees what the lock's previous holder committed.
pub type Begin = for<'p> fn(
    &'p PgPool,
) -> Pin<
    Box<dyn Future<Output = sqlx::Result<Transaction<'static, Postgres>>> + Send + 'p>,
>;

/// While a step waits for a table's lock, later statements on that table wait behind it. So the step gives up early and
/// tries again. This is also shorter than `deadlock_timeout`, so a deadlock ends the step and not the other side.
const BRIEF_WAIT: &str = "set local lock_timeout = '250ms'";
/// What migration files ask for. They can't be edited, because their checksums are stored.
const WRITTEN_WAIT: &str = "set local lock_timeout = '2s'";
/// The time in which others have a table to themselves before a step tries again.
const TABLE_PAUSE: Duration = Duration::from_secs(1);
/// How long a step tries to get a table's lock.
const MAX_TABLE_LOCK_WAIT: Duration = Duration::from_secs(30 * 60);
const TURN_PAUSE: Duration = Duration::from_millis(200);
/// The time between two log lines about waiting.
const REMINDER: Duration = Duration::from_secs(30);

/// Lifts the time limits of the role, the database and the pool. `transaction_timeout` exists since Postgres 17.
///
/// The other two settings free the lock of a process that froze, or was killed during a long statement. Some platforms
/// refuse the last one: <https://www.postgresql.org/docs/current/runtime-config-connection.html>
const LIMITS: &str = "\
    set local statement_timeout = 0;
    select set_config('transaction_timeout', '0', true) where current_setting('transaction_timeout', true) is not null;
    set local idle_in_transaction_session_timeout = '10s';
    do $$ begin
        perform set_config('client_connection_check_interval', '1s', true);
    exception when invalid_parameter_value or undefined_object or insufficient_privilege then null;
    end $$";

/// One process's turns at changing a database's schema.
///
/// Run a step in the transaction of [`Turns::take`], pass its result to [`Turns::finish`], and repeat both until the
/// step is done.
#[derive(Debug)]
pub struct Turns<'p> {
    pool: &'p PgPool,
    begin: Begin,
    blocked_since: Option<Instant>,
    told: Option<(&'static str, Instant)>,
}

impl<'p> Turns<'p> {
    /// Does not connect yet.
    pub fn new(pool: &'p PgPool, begin: Begin) -> Self {
        Self {
            pool,
            begin,
            blocked_since: None,
            told: None,
        }
    }

    /// Waits until no other process migrates, and returns a transaction that keeps the others waiting. It polls, so
    /// that waiting processes can't use up a pooler's sessions.
    pub async fn take(&mut self) -> sqlx::Result<Transaction<'static, Postgres>> {
        loop {
            let mut tx = (self.begin)(self.pool).await?;
            rows(&mut tx, format!("{LIMITS}; {BRIEF_WAIT}")).await?;
            let database: String = row(&mut tx, "select current_database()::text".into())
                .await?
                .try_get(0)?;
            let lock = format!("select pg_try_advisory_xact_lock({})", lock_id(&database));
            if row(&mut tx, lock).await?.try_get::<bool, _>(0)? {
                return Ok(tx);
            }
            tx.rollback().await?;
            self.report_wait(
                "another process is migrating this database; waiting for it to finish",
            );
            tokio::time::sleep(TURN_PAUSE).await;
        }
    }

    /// Commits a step that succeeded. Returns `false` if the step found a table in use, and must run again.
    pub async fn finish(
        &mut self,
        tx: Transaction<'static, Postgres>,
        step: sqlx::Result<()>,
    ) -> sqlx::Result<bool> {
        let Err(error) = step else {
            self.blocked_since = None;
            return tx.commit().await.map(|()| true);
        };
        // If the connection is lost, the step's error says more than the rollback's.
        let _ = tx.rollback().await;
        // lock_not_available and deadlock_detected
        let code = error.as_database_error().and_then(|refusal| refusal.code());
        let is_blocked = matches!(code.as_deref(), Some("55P03" | "40P01"));
        if !is_blocked
            || self
                .blocked_since
                .get_or_insert_with(Instant::now)
                .elapsed()
                > MAX_TABLE_LOCK_WAIT
        {
            return Err(error);
        }
        self.report_wait(
            "waiting for a table that another session uses, such as a backup or an open transaction; \
             pg_stat_activity lists them",
        );
        tokio::time::sleep(TABLE_PAUSE).await;
        Ok(false)
    }

    /// Creates the schema if it is missing, and applies each migration that its table `migrations` does not list.
    pub async fn apply(
        &mut self,
        schema: &'static str,
        migrator: &Migrator,
    ) -> Result<(), MigrateError> {
        loop {
            let mut tx = self.take().await?;
            let applied = match applied(&mut tx, schema).await {
                Ok(applied) => applied,
                Err(MigrateError::Execute(error)) => {
                    self.finish(tx, Err(error)).await?;
                    continue;
                }
                Err(error) => return Err(error),
            };
            let Some(migration) = next(migrator, &applied)? else {
                if let Some((version, _)) = applied
                    .last()
                    .filter(|(version, _)| !migrator.version_exists(*version))
                {
                    tracing::warn!(
                        schema,
                        version,
                        "migrate.newer_schema: a newer release has migrated this database; its schema stays as it is"
                    );
                }
                return Ok(tx.commit().await?);
            };
            let ran = run(&mut tx, schema, migration).await;
            self.finish(tx, ran)
                .await
                .map_err(|error| MigrateError::ExecuteMigration(error, migration.version))?;
        }
    }

    fn report_wait(&mut self, why: &'static str) {
        if self
            .told
            .is_none_or(|(told, at)| told != why || at.elapsed() > REMINDER)
        {
            tracing::warn!("migrate.waiting: {why}");
            self.told = Some((why, Instant::now()));
        }
    }
}

/// The advisory lock of sqlx's migrator, so that a release which still uses that takes turns with this one.
/// See `generate_lock_id` in <https://docs.rs/crate/sqlx-postgres/0.9.0/source/src/migrate.rs>.
fn lock_id(database: &str) -> i64 {
    0x3d32_ad9e
        * i64::from(crc::Crc::<u32>::new(&crc::CRC_32_ISO_HDLC).checksum(database.as_bytes()))
}

/// The versions and checksums of the applied migrations, oldest first. Creates the schema and the table only if they are
/// missing, because even `create … if not exists` needs a privilege.
async fn applied(
    conn: &mut PgConnection,
    schema: &'static str,
) -> Result<Vec<(i64, Vec<u8>)>, MigrateError> {
    let query = format!(
        "select exists (select from pg_class where relnamespace = n.oid and relname = 'migrations')
           from pg_namespace n where nspname = '{schema}'"
    );
    let has_table = rows(conn, query)
        .await?
        .first()
        .map(|row| row.try_get::<bool, _>(0))
        .transpose()?;
    if has_table.is_none() {
        conn.create_schema_if_not_exists(schema).await?;
    }
    if has_table != Some(true) {
        conn.ensure_migrations_table(&format!("{schema}.migrations"))
            .await?;
    }
    let listed = rows(
        conn,
        format!("select version, checksum, success from {schema}.migrations order by 1"),
    )
    .await?;
    let read = |row: &PgRow| match row.try_get(2)? {
        true => Ok((row.try_get(0)?, row.try_get(1)?)),
        false => Err(MigrateError::Dirty(row.try_get(0)?)),
    };
    listed.iter().map(read).collect()
}

/// The first migration that is not applied yet. Migrations after the last known one are a newer release's, and leave
/// the schema usable. Any other difference means that the database has another history than this program.
fn next<'m>(
    migrator: &'m Migrator,
    applied: &[(i64, Vec<u8>)],
) -> Result<Option<&'m Migration>, MigrateError> {
    let pending = migrator
        .iter()
        .find(|known| !applied.iter().any(|(version, _)| *version == known.version));
    for (version, checksum) in applied {
        match migrator.iter().find(|known| known.version >= *version) {
            Some(known) if known.version > *version => {
                return Err(MigrateError::VersionMissing(*version));
            }
            Some(known) if *known.checksum != **checksum => {
                return Err(MigrateError::VersionMismatch(*version));
            }
            Some(_) => {}
            None => pending.map_or(Ok(()), |skipped| {
                Err(MigrateError::VersionTooOld(skipped.version, *version))
            })?,
        }
    }
    Ok(pending)
}

/// Runs a migration and records it as sqlx does.
async fn run(
    conn: &mut PgConnection,
    schema: &'static str,
    migration: &Migration,
) -> sqlx::Result<()> {
    let began = Instant::now();
    rows(
        conn,
        migration.sql.as_str().replace(WRITTEN_WAIT, BRIEF_WAIT),
    )
    .await?;
    let checksum: String = migration
        .checksum
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    let record = format!(
        "insert into {schema}.migrations (version, description, success, checksum, execution_time)
         values ({}, '{}', true, decode('{checksum}', 'hex'), {})",
        migration.version,
        migration.description.replace('\'', "''"),
        began.elapsed().as_nanos(),
    );
    rows(conn, record).await.map(drop)
}

/// Runs statements without preparing them. Their text is made of numbers and of what is compiled into the program.
async fn rows(conn: &mut PgConnection, statements: String) -> sqlx::Result<Vec<PgRow>> {
    conn.fetch_all(AssertSqlSafe(statements)).await
}

async fn row(conn: &mut PgConnection, query: String) -> sqlx::Result<PgRow> {
    rows(conn, query)
        .await?
        .pop()
        .ok_or(sqlx::Error::RowNotFound)
}
