//! Tests expiry: the stored response expires first, and then the key. The tests move the rows' times instead of
//! waiting.

use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use hookgate_idempotency::{Horizons, Idempotency, purge};
use sqlx::{AssertSqlSafe, PgPool};

use crate::support::postgres::database;
use crate::support::{post as request, post_as, send};
use crate::transaction::{payments, service, table};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

async fn month() -> (PgPool, Router) {
    let pool = database(3).await;
    table(&pool).await;
    let horizons = Horizons {
        queue: 4 * DAY,
        settlement: 30 * DAY,
        ..Horizons::default()
    };
    let router = service(&pool, Idempotency::new(pool.clone()).keep_records(horizons));
    (pool, router)
}

async fn pass(pool: &PgPool, hours: u32) {
    let sql = format!(
        "update idempotency.keys set due_at = due_at - interval '{hours} hours', expires_at = expires_at - interval '{hours} hours'"
    );
    sqlx::query(AssertSqlSafe(sql))
        .execute(pool)
        .await
        .expect("move the times");
}

#[tokio::test]
async fn late_retry_gets_410_after_the_response_expires_and_runs_after_the_key_expires() {
    for purged in [false, true] {
        let (pool, router) = month().await;
        let retry = async || {
            if purged {
                purge(&pool).await.expect("purge");
            }
            send(&router, request("/payments", "k", "{}")).await
        };
        let first = retry().await;
        pass(&pool, 23).await;
        assert!(retry().await.replayed());
        pass(&pool, 2).await;
        let gone = retry().await;
        assert_eq!(
            (gone.status, gone.problem()),
            (StatusCode::GONE, ("answer-gone", false))
        );
        assert_eq!(gone.header("location"), first.header("location"));
        let other = send(&router, request("/payments", "k", "[]")).await;
        assert_eq!(other.problem(), ("key-reused", false));
        pass(&pool, 28 * 24).await;
        assert_eq!(retry().await.status, StatusCode::GONE);
        assert_eq!(payments(&pool).await, 1);

        pass(&pool, 24).await;
        let new = retry().await;
        assert_eq!((new.status, new.replayed()), (StatusCode::CREATED, false));
        assert_eq!(payments(&pool).await, 2);
    }
}

#[tokio::test]
async fn purge_removes_only_expired_responses_and_keys() {
    let (pool, router) = month().await;
    send(&router, request("/payments", "k", "{}")).await;
    sqlx::query(
        "insert into idempotency.keys (id, fingerprint, status, answer, due_at, expires_at)
         select gen_random_uuid(), k.fingerprint, 201, k.answer, now() - interval '1 hour',
                case when n <= 700 then now() - interval '1 hour' else now() + interval '1 day' end
         from idempotency.keys k, generate_series(1, 1200) n",
    )
    .execute(&pool)
    .await
    .expect("insert");
    assert_eq!(purge(&pool).await.expect("purge"), 1200);
    let left: (i64, i64) = sqlx::query_as("select count(*), count(answer) from idempotency.keys")
        .fetch_one(&pool)
        .await
        .unwrap();
    assert_eq!(left, (501, 1));
    assert_eq!(purge(&pool).await.expect("purge"), 0);
}

#[tokio::test]
async fn record_without_its_response_is_under_400_bytes() {
    let (pool, router) = month().await;
    // The key and the tenant name together exceed this test's limit of 400 bytes per record. So the test passes only if
    // a finished record does not store them.
    send(
        &router,
        post_as(&"t".repeat(200), "/payments", &"k".repeat(255), "{}"),
    )
    .await;
    pass(&pool, 25).await;
    purge(&pool).await.expect("purge");
    sqlx::query(
        "insert into idempotency.keys
         select (jsonb_populate_record(k, jsonb_build_object('id', gen_random_uuid()))).*
         from idempotency.keys k, generate_series(1, 20000)",
    )
    .execute(&pool)
    .await
    .expect("copy the record");
    let size: i64 = sqlx::query_scalar("select pg_total_relation_size('idempotency.keys')")
        .fetch_one(&pool)
        .await
        .unwrap();
    assert!(size / 20_000 < 400, "{} bytes", size / 20_000);
}

#[tokio::test]
async fn oversized_response_is_not_stored_except_for_its_location() {
    let pool = database(3).await;
    table(&pool).await;
    let router = service(&pool, Idempotency::new(pool.clone()).longest_answer(4));
    let first = send(&router, request("/payments", "k", "{}")).await;
    assert_eq!(first.body["id"], 1);
    let retry = send(&router, request("/payments", "k", "{}")).await;
    assert_eq!(retry.problem(), ("answer-gone", false));
    assert_eq!(retry.header("location"), Some("/payments/1"));
    assert_eq!(payments(&pool).await, 1);
}
