//! Manages the benchmark's databases, which share one server. Each backlog is created once, and every run drains a
//! copy.
//!
//! A copy is made file by file (`create database … template`). So it has exactly the rows, indexes and statistics of
//! the original, whatever the schema is.

use std::path::Path;
use std::time::{Duration, Instant};

use sqlx::AssertSqlSafe;
use sqlx::postgres::{PgPool, PgPoolOptions};

use crate::BoxError;
use crate::postgres::Postgres;
use crate::runner::TimeLimits;
use crate::tally::micros;

/// The Postgres server and the settings that all benchmark runs share.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Testbed<'a> {
    pub(crate) postgres: &'a Postgres,
    /// The number of jobs in each backlog.
    pub(crate) jobs: usize,
    /// The number of jobs that each system may run concurrently.
    pub(crate) places: usize,
    pub(crate) time_limits: TimeLimits,
    /// The time limits for competing systems. If a system runs out of time, its rate is computed from the jobs that it
    /// finished.
    pub(crate) peers: TimeLimits,
    pub(crate) smoke: bool,
    /// The names of the peers to leave out.
    pub(crate) without: &'a [String],
}

/// The result of waiting for a backlog to drain. The wait also ends if the backlog stops shrinking.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DrainResult {
    /// The time when the unfinished jobs were last counted, in microseconds since the Unix epoch.
    pub(crate) at: u64,
    /// The number of unfinished jobs.
    pub(crate) left: u64,
}

impl Testbed<'_> {
    /// The folder for scratch files of all processes.
    pub(crate) fn folder(&self) -> &Path {
        self.postgres.folder()
    }

    pub(crate) fn wants(&self, peer: &str) -> bool {
        self.without.iter().all(|name| name != peer)
    }

    /// Creates an empty database.
    pub(crate) async fn create(&self, database: &str) -> Result<(), BoxError> {
        self.remove(database).await?;
        self.run(&format!("create database {database}")).await
    }

    /// Copies a database and forces a checkpoint, so that every run starts in the same state.
    pub(crate) async fn copy(&self, original: &str, copy: &str) -> Result<(), BoxError> {
        self.remove(copy).await?;
        self.run(&format!("create database {copy} template {original}"))
            .await?;

        // Hookgate would otherwise recognise the copy, and run none of its jobs. Other systems have no such table.
        let forget_original = "\
            do $$ begin update hookgate.registry set production_addresses = '{}';
                  exception when undefined_table or undefined_column then null; end $$";
        let pool = self.connect(copy).await?;
        sqlx::query(forget_original).execute(&pool).await?;
        pool.close().await;

        self.run("checkpoint").await
    }

    pub(crate) async fn remove(&self, database: &str) -> Result<(), BoxError> {
        self.run(&format!("drop database if exists {database} with (force)"))
            .await
    }

    /// Whether this database exists.
    pub(crate) async fn has(&self, database: &str) -> Result<bool, BoxError> {
        let exists = "select exists (select from pg_database where datname = $1)";
        Ok(sqlx::query_scalar(exists)
            .bind(database)
            .fetch_one(&self.postgres.pool)
            .await?)
    }

    /// A pool with one connection to a database.
    pub(crate) async fn connect(&self, database: &str) -> Result<PgPool, BoxError> {
        Ok(PgPoolOptions::new()
            .max_connections(1)
            .connect(&self.postgres.url_of(database)?)
            .await?)
    }

    /// Vacuums and analyzes a newly filled database, so that it has the statistics and the visibility map that
    /// autovacuum would create.
    pub(crate) async fn vacuum_analyze(&self, database: &str) -> Result<(), BoxError> {
        let pool = self.connect(database).await?;
        sqlx::query("vacuum (analyze)").execute(&pool).await?;
        pool.close().await;
        Ok(())
    }

    async fn run(&self, statement: &str) -> Result<(), BoxError> {
        sqlx::query(AssertSqlSafe(statement.to_owned()))
            .execute(&self.postgres.pool)
            .await?;
        Ok(())
    }
}

/// Waits until the query counts at most `expected` unfinished jobs, or until the count stops falling. A job counts as
/// finished when its result is committed, not when its handler returns.
pub(crate) async fn emptied(
    pool: &PgPool,
    count: &str,
    expected: u64,
    time_limits: TimeLimits,
) -> Result<DrainResult, BoxError> {
    emptied_with(pool, count, expected, time_limits, Duration::from_millis(2)).await
}

/// Like [`emptied`], with this pause between two counts.
pub(crate) async fn emptied_with(
    pool: &PgPool,
    count: &str,
    expected: u64,
    time_limits: TimeLimits,
    pause: Duration,
) -> Result<DrainResult, BoxError> {
    let (mut least, mut fell) = (u64::MAX, Instant::now());
    let began = Instant::now();
    loop {
        let left: i64 = sqlx::query_scalar(AssertSqlSafe(count.to_owned()))
            .fetch_one(pool)
            .await?;
        let left = left.cast_unsigned();
        if left < least {
            (least, fell) = (left, Instant::now());
        }
        if left <= expected
            || fell.elapsed() > time_limits.stalled
            || began.elapsed() > time_limits.longest
        {
            return Ok(DrainResult {
                at: micros(),
                left: left.saturating_sub(expected),
            });
        }
        tokio::time::sleep(pause).await;
    }
}
