//! Tests `migrate` beside other processes and releases.

use sqlx::migrate::{Migrate, MigrateError};
use sqlx::{ConnectOptions, Executor};

use crate::support::postgres::{database, new_database, pool_on};

#[tokio::test]
async fn migrate_retries_after_a_lock_timeout_and_keeps_session_settings() {
    let options = new_database().await;
    let mut other = options.connect().await.expect("connect");
    other.lock().await.expect("lock as sqlx's migrator does");
    let pool = pool_on(&options.options([("lock_timeout", "1ms")]), 1).await;
    let (migrated, ()) = tokio::join!(hookgate_idempotency::migrate(&pool), async {
        let asked = "select exists (select from pg_stat_activity where datname = current_database() and query ilike 'rollback%')";
        while !sqlx::query_scalar::<_, bool>(asked)
            .fetch_one(&mut other)
            .await
            .expect("ask")
        {}
        other.unlock().await.expect("unlock");
    });
    migrated.expect("migrate");
    let limit: String = sqlx::query_scalar("show lock_timeout")
        .fetch_one(&pool)
        .await
        .expect("show");
    assert_eq!(limit, "1ms");
}

#[tokio::test]
async fn a_newer_schema_is_accepted_and_a_changed_migration_is_not() {
    let pool = database(2).await;
    pool.execute("insert into idempotency.migrations values (9999, '', now(), true, '', 1)")
        .await
        .expect("insert");
    hookgate_idempotency::migrate(&pool).await.expect("migrate");
    pool.execute("update idempotency.migrations set checksum = '' where version = 2")
        .await
        .expect("update");
    assert!(matches!(
        hookgate_idempotency::migrate(&pool).await,
        Err(MigrateError::VersionMismatch(2))
    ));
}
