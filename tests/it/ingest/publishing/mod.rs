//! `hookgate.publish`: an application's message is delivered if, and only if, its transaction commits.

mod input;
mod operating;
mod role;

use sqlx::{AssertSqlSafe, Connection, PgConnection, PgExecutor, PgPool};
use uuid::Uuid;

use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::start;
use crate::support::pgbouncer::before;
use crate::support::postgres::{TestDatabase, database, use_fresh_databases};
use crate::support::rows::count;
use crate::support::work::{execute, number, unfinished};

fn forward(destination: &Destination) -> String {
    let to = destination.url();
    format!(
        "[[forward]]\nname = 'crm'\nfrom = '@outbox'\nto = {to:?}\nsign = 'none'\norder = 'lane'\nretry = ['10ms']\n"
    )
}

async fn connect(database: &TestDatabase) -> PgConnection {
    // PgBouncer refuses `extra_float_digits`.
    PgConnection::connect_with(&database.options().extra_float_digits(None))
        .await
        .expect("connect")
}

async fn run(conn: &mut PgConnection, sql: &str) {
    sqlx::raw_sql(AssertSqlSafe(sql))
        .execute(conn)
        .await
        .expect(sql);
}

/// Publishes `word` as a JSON string.
async fn publish(conn: impl PgExecutor<'_>, word: &str, key: &str, id: Option<&str>) -> Uuid {
    let sql = "select hookgate.publish('order.paid', to_jsonb($1::text), key => $2, id => $3)";
    sqlx::query_scalar(sql)
        .bind(word)
        .bind(key)
        .bind(id)
        .persistent(false)
        .fetch_one(conn)
        .await
        .expect("publish")
}

async fn next_word(destination: &mut Destination) -> String {
    serde_json::from_slice(&destination.next().await.body).expect("a JSON string")
}

async fn all_done(pool: &PgPool) {
    eventually("the outbox is empty", 0, async || {
        count(pool, "outbox").await
    })
    .await;
    eventually("all is done", 0, async || unfinished(pool).await).await;
}

#[tokio::test]
#[ignore = "system: needs PgBouncer"]
async fn only_committed_messages_are_delivered_in_order_and_with_retries() {
    use_fresh_databases();
    let database = database().await;
    let (pool, mut destination) = (database.pool().await, Destination::answering(&[500]).await);
    let gateway = start(&database, &forward(&destination), Vec::new()).await;
    // Through PgBouncer, if it is installed.
    let mut app = connect(before(&database).as_ref().unwrap_or(&database)).await;
    run(&mut app, "begin").await;
    publish(&mut app, "rolled back", "a", None).await;
    run(&mut app, "rollback; begin").await;
    let first = publish(&mut app, "one", "a", None).await;
    run(&mut app, "savepoint part").await;
    publish(&mut app, "undone", "a", Some("part")).await;
    run(&mut app, "rollback to savepoint part").await;
    publish(&mut app, "two", "a", Some("part")).await;
    publish(&mut app, "one", "a", None).await;
    run(&mut app, "commit").await;

    let (failed, retried) = (destination.next().await, destination.next().await);
    assert_eq!(
        (&retried.body[..], retried.header("webhook-id")),
        (&b"\"one\""[..], failed.header("webhook-id"))
    );
    assert_eq!(
        retried.header("hookgate-event").as_deref(),
        Some("order.paid")
    );
    assert_eq!(
        retried.header("hookgate-operation-id"),
        Some(first.to_string())
    );
    assert_eq!(
        [
            next_word(&mut destination).await,
            next_word(&mut destination).await
        ],
        ["two", "one"]
    );
    all_done(&pool).await;
    assert_eq!(
        (count(&pool, "deliveries").await, destination.has_more()),
        (3, false)
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn an_open_transaction_blocks_no_other_publisher_and_delivers_on_commit() {
    let database = database().await;
    let mut destination = Destination::answering(&[]).await;
    let gateway = start(&database, &forward(&destination), Vec::new()).await;
    let (mut slow, mut quick) = (connect(&database).await, connect(&database).await);
    run(&mut slow, "begin; set local lock_timeout = '1ms'").await;
    run(&mut quick, "begin; set local lock_timeout = '1ms'").await;
    // With a lock for each key, these would deadlock.
    publish(&mut slow, "slow", "a", None).await;
    publish(&mut quick, "quick", "b", None).await;
    publish(&mut slow, "slow", "b", None).await;
    publish(&mut quick, "quick", "a", None).await;
    for (app, word) in [(&mut quick, "quick"), (&mut slow, "slow")] {
        run(app, "commit").await;
        assert_eq!(
            [
                next_word(&mut destination).await,
                next_word(&mut destination).await
            ],
            [word, word]
        );
    }
    gateway.shutdown().await;
}

#[tokio::test]
async fn messages_that_wait_in_the_outbox_are_delivered_in_commit_order() {
    let database = database().await;
    let mut destination = Destination::answering(&[]).await;
    let (mut slow, mut quick) = (connect(&database).await, connect(&database).await);
    run(&mut slow, "begin; savepoint released").await;
    let words: Vec<String> = (0..20).map(|n| n.to_string()).collect();
    for word in &words[1..] {
        publish(&mut slow, word, "a", None).await;
    }
    publish(&mut quick, &words[0], "a", None).await;
    run(&mut slow, "release released; commit").await;
    let gateway = start(&database, &forward(&destination), Vec::new()).await;
    for word in words {
        assert_eq!(next_word(&mut destination).await, word);
    }
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_updates_of_one_row_are_delivered_in_order_across_two_gateways() {
    let database = database().await;
    let (pool, mut destination) = (database.pool().await, Destination::answering(&[]).await);
    execute(
        &pool,
        "create table tally (n int); insert into tally values (0)",
    )
    .await;
    let settings = forward(&destination);
    let gateways = [
        start(&database, &settings, Vec::new()).await,
        start(&database, &settings, Vec::new()).await,
    ];
    let change = "with changed as (update tally set n = n + 1 returning n)
                  select hookgate.publish('counted', to_jsonb(n::text), key => 'a') from changed";
    futures_util::future::join_all((0..60).map(|_| execute(&pool, change))).await;
    for n in 1..=60 {
        assert_eq!(next_word(&mut destination).await, n.to_string());
    }
    for gateway in gateways {
        gateway.shutdown().await;
    }
}

#[tokio::test]
async fn a_repeated_transaction_with_an_id_publishes_once() {
    let database = database().await;
    let (pool, mut destination) = (database.pool().await, Destination::answering(&[]).await);
    let id = publish(&pool, "first", "a", Some("17")).await;
    assert_eq!(publish(&pool, "while it waits", "a", Some("17")).await, id);
    let gateway = start(&database, &forward(&destination), Vec::new()).await;
    assert_eq!(next_word(&mut destination).await, "first");
    assert_eq!(
        publish(&pool, "after it was sent", "b", Some("17")).await,
        id
    );
    execute(
        &pool,
        "select hookgate.publish('order.shipped', '\"another topic\"', id => '17')",
    )
    .await;
    assert_eq!(next_word(&mut destination).await, "another topic");
    all_done(&pool).await;
    assert_eq!(
        (count(&pool, "deliveries").await, destination.has_more()),
        (2, false)
    );
    assert_eq!(
        id.to_string(),
        "8dc8e147-f826-8e8c-9171-c5a2e67cc8a3",
        "receipts and downstream keys follow from it, so it must never change"
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn serializable_transactions_that_publish_do_not_conflict() {
    let database = database().await;
    let mut apps = [
        connect(&database).await,
        connect(&database).await,
        connect(&database).await,
    ];
    for step in [
        "begin isolation level serializable",
        "select hookgate.publish('a', '1', 'k', pg_backend_pid()::text)",
        "commit",
    ] {
        for app in &mut apps {
            run(app, step).await;
        }
    }
    assert_eq!(
        number(
            &database.pool().await,
            "select count(*) from hookgate.outbox"
        )
        .await,
        3
    );
}
