//! Tests that an operator's browser treats untrusted input as plain text (F05 in docs/CASES.md).

use serde_json::Value;

use crate::support::gateway::{Signed, client, enable_housekeeping, start};
use crate::support::postgres::database;

const SCRIPT: &str = "</script><script>alert(1)</script><img src=x onerror=alert(1)>";

#[tokio::test]
async fn f05_a_script_in_a_payload_is_served_only_as_data_with_safe_headers() {
    enable_housekeeping();
    let database = database().await;
    let gateway = start(&database, "", vec![]).await;
    let body = format!("{{\"note\":\"{SCRIPT}\u{2028}\"}}");
    let sent = Signed::github(SCRIPT, SCRIPT, body.clone()).with("x-note", SCRIPT);
    let refused = sent
        .clone()
        .to("stripe")
        .send(gateway.ingest_addr().unwrap())
        .await;
    assert!(
        refused.status == 401 && !refused.text.contains('<'),
        "{}",
        refused.text
    );
    let id = sent
        .send(gateway.ingest_addr().unwrap())
        .await
        .id()
        .to_owned();

    let api = format!("http://{}", gateway.operator_addr().unwrap());
    let of_it =
        ["", "/body", "/jobs", "/attempts"].map(|part| format!("/api/v1/deliveries/{id}{part}"));
    let others = [
        "/",
        "/metrics",
        "/api/v1/deliveries",
        "/api/v1/refusals",
        "/api/v1/deliveries/<script>",
        "/<script>",
    ];
    for path in of_it.iter().map(String::as_str).chain(others) {
        let answer = client().get(format!("{api}{path}")).send().await.unwrap();
        let header = |name: &str| {
            answer
                .headers()
                .get(name)
                .map_or("", |value| value.to_str().unwrap())
                .to_owned()
        };
        let kind = header("content-type");
        let is_data = [
            "application/json",
            "application/problem+json",
            "application/octet-stream",
            "text/plain",
        ];
        assert!(
            is_data.iter().any(|data| kind.starts_with(data)),
            "{path}: {kind}"
        );
        assert_eq!(header("x-content-type-options"), "nosniff", "{path}");
        assert_eq!(
            header("content-security-policy"),
            "sandbox; default-src 'none'",
            "{path}"
        );
        assert_eq!(header("cache-control"), "no-store", "{path}");
        assert_eq!(
            header("content-disposition").starts_with("attachment"),
            path.ends_with("/body"),
            "{path}"
        );
    }
    let shown: Value = client()
        .get(format!("{api}{}", of_it[0]))
        .send()
        .await
        .unwrap()
        .json()
        .await
        .unwrap();
    assert_eq!(
        (&shown["event_type"], &shown["body"]["preview"]),
        (&SCRIPT.into(), &body.into()),
        "without loss"
    );
    gateway.shutdown().await;
}
