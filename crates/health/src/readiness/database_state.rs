//! Reads what the readiness checks need from the database. Platforms probe every few seconds, so this takes only one
//! statement if the database is healthy.

use std::time::Duration;

use hookgate_store::database;
use hookgate_store::sql::queue::workers;
use hookgate_store::sql::retention::partitions;
use hookgate_store::sql::sql;
use hookgate_store::sql::system::session;
use sqlx::{AssertSqlSafe, PgPool, Row as _};

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct DatabaseState {
    pub(super) may_write: bool,
    pub(super) pending_migrations: usize,
    pub(super) has_partitions: bool,
    /// The number of live workers, if a lease was given.
    pub(super) workers: Option<i64>,
}

impl DatabaseState {
    pub(super) async fn read(pool: &PgPool, lease: Option<Duration>) -> sqlx::Result<Self> {
        match Self::read_if_healthy(pool, lease).await {
            Ok(state) => Ok(state),
            Err(_) => Self::diagnose(pool, lease).await,
        }
    }

    /// Fails if anything is wrong, which also makes the pool check the connection.
    async fn read_if_healthy(pool: &PgPool, lease: Option<Duration>) -> sqlx::Result<Self> {
        let workers = match lease {
            Some(lease) => workers::count_alive_sql(&lease.as_millis().to_string()),
            None => "null::bigint".to_owned(),
        };
        let query = format!(
            "select ({workers}) where current_setting('transaction_read_only') = 'off' and {} and {}",
            database::is_migrated_sql(),
            partitions::exist_for_today_sql()
        );

        let row = database::read_row(pool, sql!(AssertSqlSafe(query))).await?;
        Ok(Self {
            may_write: true,
            pending_migrations: 0,
            has_partitions: true,
            workers: row.try_get(0)?,
        })
    }

    /// Reads the fields in order, and stops if the database is read-only or lacks migrations.
    async fn diagnose(pool: &PgPool, lease: Option<Duration>) -> sqlx::Result<Self> {
        let mut tx = database::begin(pool).await?;
        if !session::may_write(&mut tx).await? {
            return Ok(Self::default());
        }

        let mut state = Self {
            may_write: true,
            pending_migrations: database::pending_on(&mut tx).await?,
            ..Self::default()
        };
        if state.pending_migrations > 0 {
            return Ok(state);
        }

        let today = partitions::now(&mut tx).await?.date_naive();
        state.has_partitions = partitions::missing(&mut tx, today, today).await?.is_empty();
        if let Some(lease) = lease {
            state.workers = Some(workers::alive(&mut tx, lease).await?);
        }
        Ok(state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn fast_readiness_check_matches_the_full_diagnosis_on_a_healthy_database() {
        let database = hookgate_testkit::postgres::database().await;
        let pool = database.pool().await;
        database::migrate(&pool).await.unwrap();

        for lease in [None, Some(Duration::from_secs(30))] {
            assert_eq!(
                DatabaseState::read_if_healthy(&pool, lease).await.unwrap(),
                DatabaseState::diagnose(&pool, lease).await.unwrap()
            );
        }
    }
}
