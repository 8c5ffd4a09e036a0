//! Tests commands that an operator releases from the quarantine.

use http::StatusCode;
use serde_json::json;

use super::{ACME, CommandRequest, SOURCE, order};
use crate::support::eventually::eventually;
use crate::support::gateway::start;
use crate::support::operator::post;
use crate::support::postgres::database;
use crate::support::rows::{count, deliveries};

#[tokio::test]
async fn a_released_command_is_recorded_once_under_its_idempotency_key() {
    const PATH: &str = "/in/payments/charge?currency=eur";
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, &SOURCE.replace(ACME, "token-of-acme-00"), vec![]).await;
    let to = gateway.ingest_addr().unwrap();
    for key in ["retried", "reused", "released", ""] {
        assert_eq!(
            CommandRequest::of(to, ACME)
                .post(PATH, key, order(key))
                .await
                .status,
            401
        );
    }
    eventually("they are kept", 4, async || count(&pool, "refusals").await).await;
    gateway.shutdown().await;

    let gateway = start(&database, SOURCE, vec![]).await;
    let to = gateway.ingest_addr().unwrap();
    let retried = CommandRequest::of(to, ACME)
        .post(PATH, "retried", order("retried"))
        .await;
    let reused = CommandRequest::of(to, ACME)
        .post(PATH, "reused", order("another"))
        .await;
    assert_eq!((retried.status, reused.status), (202, 202));

    let (status, done) = post(
        &gateway,
        "refusals/release",
        json!({"filter": {"source": "payments"}}),
    )
    .await;
    assert_eq!(
        (status, &done["released"], &done["refused"]),
        (StatusCode::OK, &json!(2), &json!(2)),
        "{done}"
    );
    let items = &done["items"];
    assert_eq!(
        (&items[0]["status"], &items[0]["delivery"]),
        (&json!("duplicate"), &json!(retried.id())),
        "{done}"
    );
    assert_eq!(
        (&items[1]["reason"], &items[3]["reason"]),
        (&json!("key_reused"), &json!("key_invalid")),
        "{done}"
    );
    assert_eq!(count(&pool, "refusals").await, 2);

    // A retry after the release finds the released command.
    let late = CommandRequest::of(to, ACME)
        .post(PATH, "released", order("released"))
        .await;
    assert_eq!(
        (late.status, &json!(late.id())),
        (202, &items[2]["delivery"]),
        "{}",
        late.text
    );
    let types: Vec<_> = deliveries(&pool)
        .await
        .into_iter()
        .map(|delivery| delivery.event_type)
        .collect();
    assert_eq!(types, vec![Some("charge".to_owned()); 3]);
    gateway.shutdown().await;
}
