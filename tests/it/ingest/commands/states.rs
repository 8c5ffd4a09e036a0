//! Tests that a caller who missed the response can query the command's state instead of sending the command again.

use std::net::SocketAddr;

use hookgate::HandlerError;
use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::{ACME, CommandRequest, SOURCE, location, order, pays, problem};
use crate::support::controlled_handler::controlled_handler;
use crate::support::eventually::eventually;
use crate::support::gateway::{client, enable_housekeeping, start};
use crate::support::postgres::database;
use crate::support::rows::count;
use crate::support::work::execute;

/// Posts a command and disconnects before the answer.
async fn post_and_hear_nothing(to: SocketAddr, operation: &str, key: &str) {
    let body = order(key);
    let request = format!(
        "POST /in/payments/{operation} HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {ACME}\r\nidempotency-key: {key}\r\n\
         content-length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut stream = TcpStream::connect(to).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    stream.shutdown().await.unwrap();
}

#[tokio::test]
async fn after_a_lost_response_a_caller_can_poll_every_state_and_nothing_runs_twice() {
    let database = database().await;
    let pool = database.pool().await;
    let (handler, mut calls) = controlled_handler(pays().attempts(1));
    let gateway = start(&database, SOURCE, vec![handler]).await;
    let to = gateway.ingest_addr().unwrap();
    let state = async |operation: &str, key: &str| {
        let seen = CommandRequest::of(to, ACME)
            .get(&format!("/in/payments/{operation}/{key}"))
            .await;
        seen.json["state"].as_str().unwrap_or("unknown").to_owned()
    };
    let becomes = async |key: &str, expected: &str| {
        eventually(key, expected.to_owned(), async || {
            state("charge", key).await
        })
        .await;
    };

    assert_eq!(
        state("charge", "order-1").await,
        "unknown",
        "it never arrived, so it may be sent"
    );
    post_and_hear_nothing(to, "charge", "order-1").await;
    becomes("order-1", "pending").await;
    calls.next().await.succeed();
    becomes("order-1", "completed").await;

    post_and_hear_nothing(to, "charge", "order-2").await;
    calls
        .next()
        .await
        .end(HandlerError::because("the card is stolen").permanent());
    becomes("order-2", "failed").await;
    let failed = CommandRequest::of(to, ACME)
        .get("/in/payments/charge/order-2")
        .await;
    assert_eq!(failed.json["results"][0]["error"], "the card is stolen");

    post_and_hear_nothing(to, "charge", "order-3").await;
    calls.next().await.panic();
    becomes("order-3", "uncertain").await;

    let pause = format!("http://{}/api/v1/pause", gateway.operator_addr().unwrap());
    let answer = client()
        .post(pause)
        .json(&json!({"source": "payments"}))
        .send()
        .await
        .unwrap();
    assert!(answer.status().is_success());
    post_and_hear_nothing(to, "charge", "order-4").await;
    becomes("order-4", "held").await;

    assert_eq!(
        (
            count(&pool, "deliveries").await,
            count(&pool, "copies").await
        ),
        (4, 0)
    );
    // If a caller resends the command anyway, dead jobs stay dead and paused jobs stay paused.
    for key in ["order-1", "order-2", "order-3", "order-4"] {
        assert_eq!(
            CommandRequest::of(to, ACME)
                .post("/in/payments/charge", key, order(key))
                .await
                .status,
            202
        );
    }
    assert_eq!(
        (count(&pool, "deliveries").await, count(&pool, "dead").await),
        (4, 2)
    );
    assert!(!calls.has_more());
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_command_without_a_subscribed_handler_is_held() {
    let database = database().await;
    let gateway = start(
        &database,
        SOURCE,
        vec![controlled_handler(hookgate::on("payments", &["charge"]).name("pay")).0],
    )
    .await;
    let to = gateway.ingest_addr().unwrap();
    let made = CommandRequest::of(to, ACME)
        .post("/in/payments/chrage", "k", "{}")
        .await;
    assert_eq!((made.status, made.outcome()), (202, "accepted"));
    let seen = CommandRequest::of(to, ACME).get(location(&made)).await.json;
    assert_eq!(
        (&seen["state"], &seen["results"]),
        (&json!("held"), &json!([]))
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_late_retry_is_deduplicated_until_its_receipt_expires_and_then_runs_again() {
    enable_housekeeping();
    let database = database().await;
    let pool = database.pool().await;
    let (handler, mut calls) = controlled_handler(pays());
    let gateway = start(&database, SOURCE, vec![handler]).await;
    let to = gateway.ingest_addr().unwrap();
    let post = async || {
        CommandRequest::of(to, ACME)
            .post("/in/payments/charge", "order-7", order("order-7"))
            .await
    };
    let first = post().await;
    calls.next().await.succeed();
    eventually("it is done", 1, async || count(&pool, "attempts").await).await;

    // Simulate expiry by deleting the rows that are only kept for `retention.standard`.
    execute(&pool, "delete from hookgate.deliveries; delete from hookgate.attempts; delete from hookgate.answers")
        .await;
    let gone = CommandRequest::of(to, ACME).get(location(&first)).await;
    assert_eq!(
        (problem(&gone), location(&gone)),
        ((410, "answer-gone"), location(&first))
    );
    let late = post().await;
    assert_eq!(
        (late.status, &late.text, location(&late)),
        (202, &first.text, location(&first))
    );
    let other = CommandRequest::of(to, ACME)
        .post("/in/payments/charge", "order-7", "{}")
        .await;
    assert_eq!(problem(&other), (422, "key-reused"));
    assert!(!calls.has_more());

    // Simulate the end of `retention.receipts` by deleting the deduplication records.
    execute(&pool, "delete from hookgate.receipts").await;
    assert_eq!(
        problem(&CommandRequest::of(to, ACME).get(location(&first)).await),
        (404, "key-unknown")
    );
    let anew = post().await;
    assert_ne!(anew.id(), first.id());
    calls.next().await.succeed();
    gateway.shutdown().await;
}
