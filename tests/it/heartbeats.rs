//! Tests the statement with which a worker's heartbeat joins a poll.

use hookgate_store::sql::queue::workers::{Registration, heartbeat_statement, register};
use uuid::Uuid;

use crate::support::postgres::database;
use crate::support::rows::count;

#[tokio::test]
async fn a_heartbeat_from_before_a_reload_does_not_bring_back_a_removed_handler() {
    let database = database().await;
    let pool = database.pool().await;
    let mut conn = pool.acquire().await.unwrap();
    let reloaded = Registration {
        id: Uuid::now_v7(),
        host: "localhost".to_owned(),
        release: 1,
        config_hash: String::new(),
        handlers: vec!["kept".to_owned()],
    };
    register(&mut conn, &reloaded).await.unwrap();

    let outdated = heartbeat_statement(reloaded.id, &["kept".to_owned(), "removed".to_owned()]);
    let outdated = outdated.into_statement();
    assert!(outdated.rows(&mut conn).await.unwrap().is_empty());

    let current = heartbeat_statement(reloaded.id, &reloaded.handlers).into_statement();
    assert_eq!(current.rows(&mut conn).await.unwrap().len(), 1);

    drop(conn);
    assert_eq!(count(&pool, "workers where handlers = '{kept}'").await, 1);
}
