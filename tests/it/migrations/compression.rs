//! Tests when gateways start to compress encrypted bodies, which earlier releases can't read.

use std::path::Path;
use std::time::Duration;

use hookgate_store::sql::requests::data_keys;
use sqlx::PgPool;
use sqlx::migrate::Migrator;

use crate::support::gateway::start;
use crate::support::postgres::{database, use_fresh_databases};
use crate::support::work::{execute, number};

/// Checks as a gateway does.
async fn compresses(pool: &PgPool) -> bool {
    let mut conn = pool.acquire().await.unwrap();
    let encryption = data_keys::poll(&mut conn, Duration::ZERO).await;
    encryption.unwrap().compresses
}

async fn days_left(pool: &PgPool) -> i64 {
    let query = "select round(extract(epoch from waits_until - now()) / 86400)::bigint from hookgate.compression";
    number(pool, query).await
}

async fn set(pool: &PgPool, columns: &str) {
    execute(pool, &format!("update hookgate.compression set {columns}")).await;
}

#[tokio::test]
async fn a_new_database_compresses_at_once_and_an_upgraded_one_after_seven_days() {
    use_fresh_databases();
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, "", vec![]).await;
    assert!(compresses(&pool).await);
    gateway.shutdown().await;

    let folder = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/migrations"));
    let migrator = Migrator::new(folder).await.unwrap();
    let migration = migrator
        .iter()
        .find(|migration| migration.description == "compressed bodies");
    let undo = "drop table hookgate.compression; drop function hookgate.body_size";
    execute(&pool, undo).await;
    execute(&pool, migration.unwrap().sql.as_str()).await;
    assert!(!compresses(&pool).await);
    assert_eq!(days_left(&pool).await, 7);

    set(&pool, "waits_until = now() + interval '1 day'").await;
    assert!(!compresses(&pool).await);
    assert_eq!(days_left(&pool).await, 1);

    set(&pool, "waits_until = now()").await;
    assert!(compresses(&pool).await);
}

#[tokio::test]
async fn a_running_gateway_of_an_earlier_release_starts_the_wait_again() {
    let pool = database().await.pool().await;

    let register = "insert into hookgate.processes (id, host, pid, roles, release, fingerprint, sources, asks_for, differences,
                                             step, knows_tenants, schema_version)
             values (gen_random_uuid(), 'old', 1, '{worker}', 0, '', '{}', '{}', '{}', '', true, 103)";
    execute(&pool, register).await;

    for waits_until in ["null", "now()", "now() + interval '1 day'"] {
        set(&pool, &format!("waits_until = {waits_until}")).await;
        assert!(!compresses(&pool).await, "{waits_until}");
        assert_eq!(days_left(&pool).await, 7);
    }

    let kill = "update hookgate.processes set seen_at = now() - interval '1 minute'";
    execute(&pool, kill).await;
    set(&pool, "waits_until = null").await;
    assert!(compresses(&pool).await);
}

#[tokio::test]
async fn time_without_a_current_gateway_starts_the_wait_again_unless_it_has_ended() {
    let pool = database().await.pool().await;
    let long_ago = "checked_at = now() - interval '10 days'";

    set(
        &pool,
        &format!("{long_ago}, waits_until = now() - interval '3 days'"),
    )
    .await;
    assert!(!compresses(&pool).await);
    assert_eq!(days_left(&pool).await, 7);

    set(&pool, &format!("{long_ago}, waits_until = null")).await;
    assert!(compresses(&pool).await);
}

#[tokio::test]
async fn an_operator_can_keep_compression_off_through_a_rollback() {
    let pool = database().await.pool().await;
    set(&pool, "waits_until = 'infinity'").await;
    assert!(!compresses(&pool).await);

    set(&pool, "checked_at = now() - interval '10 days'").await;
    assert!(!compresses(&pool).await);

    let is_off = "select count(*) from hookgate.compression where waits_until = 'infinity'";
    assert_eq!(number(&pool, is_off).await, 1);
}
