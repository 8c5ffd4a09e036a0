//! Tests the finding about a `delivery_id` that matches no event.

use hookgate::Running;
use hookgate_providers::Headers;
use serde_json::{Value, json};

use super::{TOKEN, source};
use crate::support::gateway::{Signed, start};
use crate::support::operator::get;
use crate::support::postgres::database;

async fn send(gateway: &Running, source: &'static str, body: Value) {
    let request = Signed::new(
        source,
        "qonto",
        TOKEN,
        Headers::new(),
        "",
        body.to_string().into(),
    );
    let answer = request.send(gateway.ingest_addr().unwrap()).await;
    assert!(answer.status == 200 || answer.status == 202, "{source}");
}

async fn reported_sources(gateway: &Running) -> Vec<Value> {
    let attention = get(gateway, "attention").await;
    let findings = attention["findings"].as_array().unwrap().iter();
    findings
        .filter(|finding| finding["kind"] == "delivery_id.unmatched")
        .map(|finding| finding["about"].clone())
        .collect()
}

#[tokio::test]
async fn a_delivery_id_that_matches_no_event_is_reported_until_it_is_corrected_or_removed() {
    const MISSPELT: &str = "delivery_id = 'json:/evnt_id'";
    const CORRECT: &str = "delivery_id = 'json:/event_id'";
    let config = |corrected, removed| {
        let sources = [
            ("corrected", corrected),
            ("removed", removed),
            ("mixed", CORRECT),
            ("off", "delivery_id = []"),
            ("builtin", ""),
        ];
        sources
            .map(|(name, option)| source(name, "qonto", option))
            .concat()
    };
    let database = database().await;
    let gateway = start(&database, &config(MISSPELT, MISSPELT), Vec::new()).await;

    send(&gateway, "mixed", json!({"event_id": "first"})).await;
    for number in 1..=5 {
        if number == 5 {
            assert_eq!(
                reported_sources(&gateway).await,
                [""; 0],
                "four may be chance"
            );
        }
        for name in ["corrected", "removed", "off", "builtin"] {
            send(&gateway, name, json!({"event_id": number})).await;
        }
        send(&gateway, "mixed", json!({"ping": number})).await;
    }
    assert_eq!(reported_sources(&gateway).await, ["corrected", "removed"]);
    gateway.shutdown().await;

    let gateway = start(&database, &config(CORRECT, ""), Vec::new()).await;
    assert_eq!(reported_sources(&gateway).await, [""; 0]);
    gateway.shutdown().await;
}
