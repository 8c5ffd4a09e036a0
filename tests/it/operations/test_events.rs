//! Tests the sample events that operators send to a source. They must not affect real events, and must always
//! be marked as tests.

use axum::http::{HeaderMap, StatusCode};
use axum::response::Html;
use hookgate::Running;
use serde_json::json;

use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, client, start};
use crate::support::postgres::database;
use crate::support::rows::count;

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
async fn a_429_for_a_test_event_does_not_pause_real_events() {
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
    Signed::stripe_event("evt_1", "invoice.paid", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    eventually("the real one is done", 1, async || {
        count(&pool, "attempts where outcome = 'ok'").await
    })
    .await;
    gateway.shutdown().await;
}
