//! A forward with `respond` answers the caller of a command.

use serde_json::json;

use super::approval::settings;
use super::retries::forward;
use super::{ACME, CommandRequest, location};
use crate::support::gateway::gateway_builder;
use crate::support::postgres::database;
use crate::support::scripted_server::ScriptedServer;

#[tokio::test]
async fn the_caller_gets_the_destinations_response_unless_it_prefers_the_state() {
    let bank = ScriptedServer::start(async |_| {
        (http::StatusCode::CREATED, axum::Json(json!({"id": "ch_1"})))
    })
    .await;
    let database = database().await;
    let options = format!(
        "to = 'http://{}/'\nidempotent = true\nrespond = true\nhold_when = {{ event = 'refund' }}",
        bank.addr
    );
    let gateway = gateway_builder()
        .settings(settings(&database, &forward(&options)))
        .start()
        .await
        .unwrap();
    let ask = || CommandRequest::of(gateway.ingest_addr().unwrap(), ACME);
    for is_repeat in [false, true] {
        let answer = ask().post("/in/payments/charge", "k", "{}").await;
        assert_eq!((answer.status, &answer.json), (201, &json!({"id": "ch_1"})));
        assert_eq!(location(&answer), "/in/payments/charge/k");
        assert_eq!(
            answer.headers.contains_key("idempotent-replayed"),
            is_repeat
        );
    }
    let state = ask()
        .with("prefer", "wait=20")
        .post("/in/payments/charge", "k", "{}")
        .await;
    assert_eq!(
        (state.status, &state.json["state"]),
        (200, &json!("completed"))
    );
    assert_eq!(
        ask()
            .with("prefer", "respond-async")
            .post("/in/payments/charge", "k", "{}")
            .await
            .status,
        202
    );
    assert_eq!(
        ask().post("/in/payments/refund", "k", "{}").await.status,
        202,
        "it waits for a person"
    );
    assert_eq!(bank.asked().len(), 1);
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_declined_card_gets_424_and_an_ambiguous_response_gets_202() {
    let bank = ScriptedServer::start(async |asked| match asked.index {
        0 => (
            http::StatusCode::PAYMENT_REQUIRED,
            axum::Json(json!({"error": "card_declined"})),
        ),
        _ => (http::StatusCode::CONFLICT, axum::Json(json!({}))),
    })
    .await;
    let database = database().await;
    let options = format!(
        "to = 'http://{}/'\nidempotent = true\nrespond = true\npermanent = [402, 409]",
        bank.addr
    );
    let gateway = gateway_builder()
        .settings(settings(&database, &forward(&options)))
        .start()
        .await
        .unwrap();
    let charge = async |key: &str| {
        CommandRequest::of(gateway.ingest_addr().unwrap(), ACME)
            .post("/in/payments/charge", key, "{}")
            .await
    };
    for _ in 0..2 {
        let answer = charge("k").await;
        assert_eq!(
            (answer.status, &answer.json["error"]["code"]),
            (424, &json!("failed"))
        );
        assert!(answer.text.contains("card_declined"), "{}", answer.text);
        assert_eq!(location(&answer), "/in/payments/charge/k");
    }
    assert_eq!(charge("other").await.status, 202);
    gateway.shutdown().await;
}
