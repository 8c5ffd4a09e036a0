use std::collections::BTreeMap;

use futures_util::FutureExt as _;
use hookgate_config::{Mode, Settings};
use hookgate_testkit::postgres::database;
use sqlx::AssertSqlSafe;
use sqlx::postgres::PgConnectOptions;

use super::*;

fn default_pools(options: &PgConnectOptions, url: &str) -> Pools {
    let toml = format!("[database]\nurl = {url:?}");
    let settings = Settings::from_toml(&toml, &BTreeMap::new(), Mode::Dev).unwrap();
    Pools::new(options, &settings.database)
}

/// Leaves the pool with this many idle connections.
async fn fill(pool: &PgPool, size: usize) {
    let mut connections = Vec::new();
    for _ in 0..size {
        connections.push(acquire(pool).await.unwrap());
    }
    for mut conn in connections {
        conn.return_to_pool().await;
    }
}

/// Whether a request for a connection immediately starts to open a new one.
fn grows_at_once(pool: &PgPool) -> bool {
    let before = pool.size();
    let mut acquiring = Box::pin(tokio::task::unconstrained(acquire(pool)));
    assert!(acquiring.as_mut().now_or_never().is_none());
    pool.size() > before
}

#[tokio::test]
async fn quiet_pools_shrink_to_two_connections_and_grow_again_when_needed() {
    let database = database().await;
    let pools = default_pools(&database.options(), &database.url());
    let sizer = Sizer::register(&pools);
    let used = [
        &pools.operator,
        &pools.ingest,
        &pools.engine,
        &pools.handlers,
    ];
    for pool in used {
        fill(pool, 2).await;
    }

    sizer.shrink_quiet_pools().await;
    assert_eq!(used.map(PgPool::size), [1, 2, 2, 2]);
    sizer.shrink_quiet_pools().await;
    assert_eq!(used.map(PgPool::size), [1, 1, 0, 0]);
    assert!(!sizer.is_busy());

    let _slow_query = acquire(&pools.operator).await.unwrap();
    assert!(!grows_at_once(&pools.operator));
    let _heartbeat = acquire(&pools.operator).await.unwrap();

    sizer.fit_to_server().await.unwrap();
    let _first_job = acquire(&pools.engine).await.unwrap();
    assert!(grows_at_once(&pools.engine), "the server has room");
}

#[tokio::test]
async fn a_gateway_on_a_full_server_frees_connections_and_does_not_take_them_back() {
    let database = database().await;
    let role = format!("sizing_{}", database.name());
    let create = format!("create role {role} login connection limit 6");
    sqlx::raw_sql(AssertSqlSafe(create))
        .execute(&database.pool().await)
        .await
        .unwrap();
    let pools = default_pools(&database.options().username(&role), &database.url());
    let sizer = Sizer::register(&pools);
    fill(&pools.operator, 1).await;
    fill(&pools.handlers, 5).await;

    for _ in 0..3 {
        sizer.fit_to_server().await.unwrap();
    }
    assert_eq!(pools.handlers.size(), 3);

    let mut running = Vec::new();
    for _ in 0..3 {
        running.push(acquire(&pools.handlers).await.unwrap());
    }
    assert!(!grows_at_once(&pools.handlers));
    assert!(grows_at_once(&pools.engine), "it has no connection yet");
}
