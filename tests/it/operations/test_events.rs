//! A test event costs real events nothing, and never passes for one.

use axum::http::{HeaderMap, StatusCode};
use axum::response::Html;
use hookgate::Running;
use serde_json::json;

use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, client, start};
use crate::support::operator::erase;
use crate::support::postgres::database;
use crate::support::rows::count;

pub(crate) const EARLIER_WORKER: &str =
    "insert into hookgate.workers (id, host, release, config_hash, handlers, heartbeat_at)
                              values (gen_random_uuid(), 'old', 0, '', '{}', now() + interval '1 hour')";

async fn send_test(gateway: &Running) -> (u16, String) {
    let url = format!(
        "http://{}/api/v1/sources/stripe/test-events",
        gateway.operator_addr().unwrap()
    );
    let answer = client()
        .post(url)
        .json(&json!({"event": "invoice.paid"}))
        .send()
        .await
        .unwrap();
    (answer.status().as_u16(), answer.text().await.unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn its_429_is_its_own_failure_and_pauses_no_real_event() {
    let answer = async |headers: HeaderMap| {
        let page = format!(
            "<!DOCTYPE html><style>{}</style><pre>TypeError: no",
            "p {} ".repeat(100_000)
        );
        let is_test = headers.contains_key("hookgate-test");
        is_test
            .then_some((
                StatusCode::TOO_MANY_REQUESTS,
                [("retry-after", "600")],
                Html(page),
            ))
            .map_or(Ok(()), Err)
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    tokio::spawn(async move { axum::serve(listener, axum::Router::new().fallback(answer)).await });
    let database = database().await;
    let pool = database.pool().await;
    let forward =
        format!("[[forward]]\nname = 'app'\nfrom = 'stripe'\nto = 'http://{at}/'\nsign = 'none'\n");
    let gateway = start(&database, &forward, Vec::new()).await;

    assert_eq!(send_test(&gateway).await.0, 201);
    eventually("the test event is refused", 1, async || {
        count(&pool, "attempts where status = 429").await
    })
    .await;
    assert_eq!(
        count(&pool, "attempts where error like '%: TypeError: no'").await,
        1,
        "behind 500 kB of styles"
    );
    assert_eq!(
        count(&pool, "deliveries where sender ? 'asks_approval'").await,
        1,
        "an earlier release holds it"
    );
    Signed::stripe_event("evt_1", "invoice.paid", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    eventually("the real one is done", 1, async || {
        count(&pool, "attempts where outcome = 'ok'").await
    })
    .await;
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn none_is_sent_while_a_worker_of_an_earlier_release_runs() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, "", Vec::new()).await;
    sqlx::query(EARLIER_WORKER).execute(&pool).await.unwrap();
    let (status, said) = send_test(&gateway).await;
    assert!(
        status == 409 && said.contains("earlier release"),
        "{status} {said}"
    );
    assert_eq!(count(&pool, "deliveries").await, 0);
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_that_would_not_hold_it_starts_only_after_its_erasure() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, "", Vec::new()).await;
    let sent: serde_json::Value = serde_json::from_str(&send_test(&gateway).await.1).unwrap();
    let said = sqlx::query(EARLIER_WORKER)
        .execute(&pool)
        .await
        .unwrap_err()
        .to_string();
    let advice = format!(
        "hookgate erase --unfinished --id {}",
        sent["delivery"].as_str().unwrap()
    );
    assert!(said.contains(&advice), "{said}");
    erase(
        &gateway,
        json!({"filter": {"source": "stripe"}, "unfinished": true}),
    )
    .await;
    sqlx::query(EARLIER_WORKER).execute(&pool).await.unwrap();
    gateway.shutdown().await;
}
