//! A forward's `lookup` and PUT name the request's own fields.

use serde_json::{Value, json};

use super::retries::forward;
use super::{ACME, CommandRequest};
use crate::support::batch::Batching;
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::start;
use crate::support::postgres::database;
use crate::support::scripted_server::ScriptedServer;
use crate::support::work::make_jobs_due;

#[tokio::test]
async fn a_lookup_url_uses_a_body_field_and_a_request_without_it_is_not_sent() {
    let shop = ScriptedServer::start(async |asked| match asked.method.as_str() {
        "POST" => (http::StatusCode::BAD_GATEWAY, axum::Json(json!({}))),
        _ => (http::StatusCode::OK, axum::Json(json!({"id": "ch_1"}))),
    })
    .await;
    let database = database().await;
    let pool = database.pool().await;
    let options = format!(
        "to = 'http://{0}/charges'\nlookup = 'http://{0}/orders/{{json:/order}}/charge'",
        shop.addr
    );
    let gateway = start(&database, &forward(&options), vec![]).await;
    let settled = async |key: &str, body: &str, state: &str| -> Value {
        let ask = async || {
            CommandRequest::of(gateway.ingest_addr().unwrap(), ACME)
                .get(&format!("/in/payments/charge/{key}"))
                .await
        };
        CommandRequest::of(gateway.ingest_addr().unwrap(), ACME)
            .post("/in/payments/charge", key, body)
            .await;
        eventually("it ends", json!(state), async || {
            make_jobs_due(&pool).await;
            ask().await.json["state"].clone()
        })
        .await;
        ask().await.json["results"][0].clone()
    };
    assert_eq!(
        settled("a", r#"{"order":"2026/7?x"}"#, "completed").await["body"],
        json!({"id": "ch_1"})
    );
    let error = settled("b", "{}", "failed").await["error"].to_string();
    assert!(
        error.contains("the request has no `json:/order`"),
        "{error}"
    );
    let targets: Vec<String> = shop.asked().into_iter().map(|asked| asked.target).collect();
    assert_eq!(targets, ["/charges", "/orders/2026%2F7%3Fx/charge"]);
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_request_rejected_with_400_is_retried_without_a_lookup() {
    let (database, mut shop) = (database().await, Destination::answering(&[400]).await);
    let options = format!(
        "to = '{0}'\nlookup = '{0}/{{json:/order}}'\nretry = ['10ms']",
        shop.url()
    );
    let gateway = start(&database, &forward(&options), vec![]).await;
    CommandRequest::of(gateway.ingest_addr().unwrap(), ACME)
        .post("/in/payments/refund", "second", r#"{"order":7}"#)
        .await;
    assert_eq!(
        [shop.next().await.method, shop.next().await.method],
        ["POST", "POST"]
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn each_event_of_a_batch_is_sent_by_put_to_its_own_url() {
    let (database, mut app) = (database().await, Destination::answering(&[]).await);
    let bank = Batching {
        provider: "gocardless",
        secret: "endpoint-secret",
        around: (r#"{"events":["#, "]}"),
        query: "",
    };
    let put = format!(
        "name = 'app'\nfrom = 'batch'\nsign = 'none'\nmethod = 'PUT'\nto = '{}/{{json:/id}}'",
        app.url()
    );
    let gateway = start(
        &database,
        &format!("{}[[forward]]\n{put}", bank.source("")),
        vec![],
    )
    .await;
    let events = ["EV1", "EV2"]
        .map(|id| json!({"id": id, "resource_type": "refunds", "action": "created"}).to_string());
    bank.send(&gateway, &events).await;
    let mut seen = [app.next().await, app.next().await].map(|it| (it.method, it.path, it.body));
    seen.sort();
    let expected = |n: usize| {
        (
            "PUT".to_owned(),
            format!("/hooks/EV{}", n + 1),
            events[n].clone().into(),
        )
    };
    assert_eq!(seen, [expected(0), expected(1)]);
    gateway.shutdown().await;
}
