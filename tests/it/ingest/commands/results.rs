//! Results that handlers store for the caller, and requests that wait for them.

use std::time::{Duration, Instant};

use hookgate::{Context, HandlerError, Raw};
use serde_json::json;

use super::{ACME, CommandRequest, SOURCE, order, pays};
use crate::support::controlled_handler::controlled_handler;
use crate::support::destination::Destination;
use crate::support::gateway::{client, start};
use crate::support::postgres::database;

async fn charge(_: Raw, cx: &mut Context) -> Result<(), HandlerError> {
    cx.result(&json!({"charge": "ch_1", "by": cx.delivery().event_id()}))
}

#[tokio::test]
async fn prefer_wait_returns_the_commands_result_in_the_first_response() {
    let database = database().await;
    let gateway = start(&database, SOURCE, vec![pays().run(charge)]).await;
    let to = gateway.ingest_addr().unwrap();
    for round in 0..2 {
        let ask = CommandRequest::of(to, ACME).with("prefer", "wait=15");
        let done = ask
            .post("/in/payments/charge", "order-7", order("order-7"))
            .await;
        assert_eq!(
            (done.status, &done.json["state"]),
            (200, &json!("completed")),
            "{round}: {}",
            done.text
        );
        assert_eq!(
            done.json["results"],
            json!([{"handler": "pay", "state": "completed", "status": 200, "content_type": "application/json",
                    "encoding": "json", "body": {"charge": "ch_1", "by": "order-7"}}])
        );
        assert_eq!(done.headers["location"], "/in/payments/charge/order-7");
    }
    gateway.shutdown().await;
}

#[tokio::test]
async fn prefer_wait_ends_when_the_result_arrives_or_the_time_runs_out() {
    let database = database().await;
    let (handler, mut calls) = controlled_handler(pays());
    let gateway = start(&database, SOURCE, vec![handler]).await;
    let to = gateway.ingest_addr().unwrap();
    let begun = Instant::now();
    let made = CommandRequest::of(to, ACME)
        .with("prefer", "wait=1")
        .post("/in/payments/charge", "k", order("order-7"))
        .await;
    assert_eq!(
        (made.status, made.json["state"].as_str()),
        (202, None),
        "{}",
        made.text
    );
    assert!(begun.elapsed() >= Duration::from_secs(1));
    let call = calls.next().await;
    let waiting = tokio::spawn(
        CommandRequest::of(to, ACME)
            .with("prefer", "wait=15")
            .get("/in/payments/charge/k"),
    );
    call.succeed();
    assert_eq!(waiting.await.unwrap().json["state"], "completed");
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_forward_gets_the_callers_key_but_not_its_token_and_its_response_is_the_result() {
    let (database, mut destination) = (database().await, Destination::answering(&[204, 422]).await);
    let more = format!(
        "{SOURCE}[[forward]]\nname = 'app'\nfrom = 'payments'\nsign = 'none'\nto = '{}'\nidempotent = true\npermanent = [422]\n",
        destination.url()
    );
    let gateway = start(&database, &more, vec![]).await;
    let to = gateway.ingest_addr().unwrap();
    for (key, state, status) in [("one", "completed", 204), ("two", "failed", 422)] {
        let ask = CommandRequest::of(to, ACME).with("prefer", "wait=15");
        let done = ask.post("/in/payments/charge", key, order("order-7")).await;
        assert_eq!(
            (&done.json["state"], &done.json["results"][0]["status"]),
            (&json!(state), &json!(status))
        );
        let arrived = destination.next().await;
        assert_eq!(
            arrived.header("hookgate-operation-id").as_deref(),
            Some(key)
        );
        assert_eq!(
            (arrived.header("authorization"), arrived.header("prefer")),
            (None, None)
        );
        assert_eq!(
            arrived.header("idempotency-key").map(|key| key.len()),
            Some(36),
            "one for each forward"
        );
    }
    let shown = format!(
        "http://{}/api/v1/deliveries?source=payments",
        gateway.operator_addr().unwrap()
    );
    let shown: serde_json::Value = client()
        .get(shown)
        .send()
        .await
        .unwrap()
        .json()
        .await
        .unwrap();
    assert_eq!(shown["items"][0]["provider_id"], "two");
    gateway.shutdown().await;
}
