//! Tests that `status` reports one customer's rejected requests, but turns red only if many customers are affected.

use hookgate::{Running, on};
use serde_json::{Value, json};

use crate::support::endpoints::{Customer, SHOP, start};
use crate::support::eventually::eventually;
use crate::support::gateway::client;
use crate::support::postgres::database;
use crate::support::recording_handler::recording_handler;
use crate::support::rows::count;

/// Whether all is well, and the severity and the endpoints of each finding about refusals.
async fn refusals(gateway: &Running) -> Value {
    let url = format!(
        "http://{}/api/v1/attention",
        gateway.operator_addr().unwrap()
    );
    let attention: Value = client()
        .get(url)
        .send()
        .await
        .unwrap()
        .json()
        .await
        .unwrap();
    let findings = attention["findings"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|one| one["kind"] == "request.refused");
    let findings: Vec<Value> = findings
        .map(|one| json!([one["severity"], one["detail"]["endpoints"]]))
        .collect();
    json!([attention["ok"], findings])
}

#[tokio::test(flavor = "multi_thread")]
async fn rejections_at_a_few_endpoints_are_info_and_widespread_ones_are_a_warning() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(
        &database,
        SHOP,
        vec![recording_handler(on("shop", &["*"]).name("one")).0],
    )
    .await;
    let forge = async |name: &str| {
        let customer = Customer {
            secret: "another".to_owned(),
            ..Customer::of(&gateway, name).await
        };
        customer.send(&gateway, "forged").await;
    };
    let look = async || refusals(&gateway).await;

    forge("shop.a").await;
    eventually(
        "nothing shows that the template works",
        json!([false, [["warning", ["shop.a"]]]]),
        &look,
    )
    .await;

    assert_eq!(
        Customer::of(&gateway, "shop.well")
            .await
            .send(&gateway, "real")
            .await
            .outcome(),
        "accepted"
    );
    // This one is not quarantined.
    let astray = Customer {
        path: "/in/shop.b/wrong-key".to_owned(),
        ..Customer::of(&gateway, "shop.b").await
    };
    astray.send(&gateway, "astray").await;
    eventually(
        "two are named",
        json!([true, [["info", ["shop.a", "shop.b"]]]]),
        &look,
    )
    .await;
    assert_eq!(count(&pool, "refusals").await, 1);

    forge("shop.c").await;
    eventually(
        "three of four",
        json!([false, [["warning", ["shop.a", "shop.b", "shop.c"]]]]),
        &look,
    )
    .await;
    gateway.shutdown().await;
}
