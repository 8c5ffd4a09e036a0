//! Tests that the audit trail says what an id stands for.

use serde_json::{Value, json};

use crate::support::gateway::{Signed, client, start};
use crate::support::postgres::database;
use crate::support::work::execute;

#[tokio::test(flavor = "multi_thread")]
async fn audit_entries_describe_their_object_without_ordering_keys_even_after_deletion() {
    let database = database().await;
    let gateway = start(
        &database,
        "[[pull]]\nname = 'billing'\nfrom = 'stripe'\norder = 'lane'\n",
        Vec::new(),
    )
    .await;
    let url = |path: &str| format!("http://{}/api/v1/{path}", gateway.operator_addr().unwrap());
    let get = async |path: &str| {
        client()
            .get(url(path))
            .send()
            .await
            .unwrap()
            .json::<Value>()
            .await
            .unwrap()
    };
    let post = async |path: &str, body: Value| {
        let answer = client().post(url(path)).json(&body).send().await.unwrap();
        assert!(
            answer.status().is_success(),
            "{path}: {:?}",
            answer.text().await
        );
    };
    let sent = Signed::stripe_event("evt_1", "invoice.paid", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    let pool = database.pool().await;
    let lane: String = sqlx::query_scalar("select encode(lane, 'hex') from hookgate.lanes")
        .fetch_one(&pool)
        .await
        .unwrap();
    post(&format!("deliveries/{}/replay", sent.id()), json!({})).await;
    post(&format!("lanes/{lane}/pause"), json!({})).await;
    post(
        "legal-holds",
        json!({"filter": {"source": "stripe", "ordering_key": "in_1"}, "reason": "case 12"}),
    )
    .await;
    post("legal-holds/1/release", json!({})).await;
    post("pause", json!({"handler": "billing"})).await;
    execute(&pool, "delete from hookgate.legal_holds").await;

    let about = |page: Value| {
        page["items"]
            .as_array()
            .unwrap()
            .iter()
            .map(|line| line["about"].clone())
            .collect::<Value>()
    };
    let (hold, delivery) = ("legal hold 1 of source stripe", "invoice.paid from stripe");
    assert_eq!(
        about(get("audit").await),
        json!([null, hold, hold, "a lane of billing for stripe", delivery])
    );
    assert_eq!(
        about(get("audit?about=*billing*").await),
        json!([null, "a lane of billing for stripe"])
    );
    assert_eq!(
        about(get(&format!("audit?object={}", sent.id())).await),
        json!([delivery])
    );
    gateway.shutdown().await;
}
