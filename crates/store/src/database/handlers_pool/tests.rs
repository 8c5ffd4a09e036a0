use std::collections::BTreeMap;

use hookgate_config::{Mode, Settings};
use hookgate_testkit::postgres::database;
use sqlx::{Connection, Executor};

use super::*;
use crate::database::{Pools, acquire};

/// Too long to elapse during a test.
const LONG: Duration = Duration::from_secs(3600);

/// A pool with one connection, which is passed on for ever.
fn single(
    url: &str,
    options: &sqlx::postgres::PgConnectOptions,
    linger: Duration,
) -> Arc<HandlersPool> {
    let toml = format!("[database]\nurl = {url:?}\nworker_connections = 1");
    let settings = Settings::from_toml(&toml, &BTreeMap::new(), Mode::Dev)
        .unwrap()
        .database;
    Arc::new(HandlersPool {
        linger,
        turn: LONG,
        ..HandlersPool::new(&Pools::new(options, &settings).handlers)
    })
}

async fn value(lent: &mut HandlerTransaction, query: &'static str) -> String {
    sqlx::query_scalar(query)
        .fetch_one(&mut **lent)
        .await
        .unwrap()
}

#[tokio::test]
async fn a_connection_is_passed_on_without_its_state_and_still_nests_and_rolls_back() {
    let database = database().await;
    let handlers = single(&database.url(), &database.options(), LONG);
    let mut first = handlers
        .begin_with("create table passed (n int)")
        .await
        .unwrap();
    first
        .execute("set work_mem = '123kB'; create temp table own (); select pg_advisory_lock(1)")
        .await
        .unwrap();
    handlers.commit(first).await.unwrap();
    assert_eq!(locked(&handlers.state).spares.len(), 1);

    let mut second = handlers
        .begin_with("insert into passed values (1)")
        .await
        .unwrap();
    let left = "select concat(current_setting('work_mem') = '123kB', to_regclass('own') is not null,
                              exists (select from pg_locks where locktype = 'advisory' and pid = pg_backend_pid()))";
    assert_eq!(value(&mut second, left).await, "fff");
    let mut nested = second.begin().await.unwrap();
    nested
        .execute("insert into passed values (2)")
        .await
        .unwrap();
    nested.commit().await.unwrap();
    drop(second);
    let mut conn = acquire(&handlers.pool).await.unwrap();
    assert!(conn.fetch_all("table passed").await.unwrap().is_empty());
}

#[tokio::test]
async fn waiting_handler_gets_the_connection_unless_another_pool_user_needs_it() {
    let database = database().await;
    let handlers = single(&database.url(), &database.options(), LONG);
    handlers
        .commit(handlers.begin_with("select").await.unwrap())
        .await
        .unwrap();
    let running = handlers.begin_with("select").await.unwrap();
    let (_, next) = handlers.spare_or_next();
    let mut next = next.expect("a place in the queue");
    let demand = handlers.demand();
    handlers.commit(running).await.unwrap();
    assert!(next.try_recv().is_err());
    let running = with_timeout(
        4 * HEALTH_CHECK_TIMEOUT,
        begin_with(&handlers.pool, "select"),
    )
    .await
    .unwrap();
    drop(demand);
    handlers.commit(running).await.unwrap();
    assert!(next.try_recv().is_ok());
}

#[tokio::test]
async fn unused_handler_connection_returns_to_the_pool() {
    let database = database().await;
    let handlers = single(&database.url(), &database.options(), LINGER);
    let mut lent = handlers.begin_with("select").await.unwrap();
    let session = value(&mut lent, "select pg_backend_pid()::text").await;
    handlers.commit(lent).await.unwrap();
    let mut again = with_timeout(
        4 * HEALTH_CHECK_TIMEOUT,
        begin_with(&handlers.pool, "select"),
    )
    .await
    .unwrap();
    assert_eq!(
        value(&mut again, "select pg_backend_pid()::text").await,
        session
    );
}

#[tokio::test]
async fn a_session_that_has_become_read_only_is_not_passed_on() {
    let database = database().await;
    let handlers = single(&database.url(), &database.options(), LONG);
    let lent = handlers
        .begin_with("set default_transaction_read_only = on")
        .await
        .unwrap();
    handlers.commit(lent).await.unwrap();
    assert!(locked(&handlers.state).spares.is_empty());
}
