//! Tests that a consumer processes each message once, even if it is delivered several times.

use std::time::Duration;

use hookgate_idempotency::inbox;
use sqlx::PgPool;

use crate::support::postgres::database;

async fn effects(pool: &PgPool) -> i64 {
    sqlx::query_scalar("select count(*) from effect")
        .fetch_one(pool)
        .await
        .expect("count")
}

/// Processes a message as a consumer does. Returns whether it was new.
async fn process(pool: &PgPool, subscriber: &str, message: &str) -> bool {
    let mut tx = pool.begin().await.expect("begin");
    let is_new = inbox::claim(&mut tx, subscriber, message)
        .await
        .expect("claim");
    if is_new {
        sqlx::query("insert into effect values (1)")
            .execute(&mut *tx)
            .await
            .expect("write");
    }
    tx.commit().await.expect("commit");
    is_new
}

async fn consumer() -> PgPool {
    let pool = database(4).await;
    sqlx::query("create table effect (n int)")
        .execute(&pool)
        .await
        .expect("create");
    pool
}

#[tokio::test]
async fn a_message_that_comes_again_has_no_second_effect() {
    let pool = consumer().await;
    assert!(process(&pool, "shipping", "msg_1").await);
    // Simulate a redelivery, as happens when the consumer crashes between committing and acknowledging.
    assert!(!process(&pool, "shipping", "msg_1").await);
    assert!(
        process(&pool, "billing", "msg_1").await,
        "each subscriber for itself"
    );
    assert!(process(&pool, "shipping", "msg_2").await);
    assert_eq!(effects(&pool).await, 3);
}

#[tokio::test]
async fn a_message_whose_transaction_was_rolled_back_is_new() {
    let pool = consumer().await;
    let mut tx = pool.begin().await.expect("begin");
    assert!(
        inbox::claim(&mut tx, "shipping", "msg_1")
            .await
            .expect("claim")
    );
    tx.rollback().await.expect("roll back");
    assert!(process(&pool, "shipping", "msg_1").await);
}

#[tokio::test]
async fn concurrent_claim_waits_for_the_first_and_is_then_a_duplicate() {
    let pool = consumer().await;
    let mut first = pool.begin().await.expect("begin");
    assert!(
        inbox::claim(&mut first, "shipping", "msg_1")
            .await
            .expect("claim")
    );
    let second = tokio::spawn({
        let pool = pool.clone();
        async move { process(&pool, "shipping", "msg_1").await }
    });
    let waits = "select count(*) from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'";
    while sqlx::query_scalar::<_, i64>(waits)
        .fetch_one(&pool)
        .await
        .expect("look")
        == 0
    {
        tokio::task::yield_now().await;
    }
    first.commit().await.expect("commit");
    assert!(!second.await.expect("the second ends"));
}

#[tokio::test]
async fn old_claims_are_deleted_in_batches() {
    let pool = consumer().await;
    sqlx::query(
        "insert into idempotency.inbox select 'shipping', n::text, now() - interval '100 days' from generate_series(1, 1200) n",
    )
    .execute(&pool)
    .await
    .expect("write");
    assert!(process(&pool, "shipping", "new").await);
    assert_eq!(
        inbox::purge(&pool, Duration::from_secs(99 * 86_400))
            .await
            .expect("purge"),
        1200
    );
    assert!(!process(&pool, "shipping", "new").await);
}
