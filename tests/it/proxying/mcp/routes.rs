//! Tools of a proxy's routes.

use serde_json::json;

use super::{ACME, ToolFixture, request, state};

pub(super) const SHOP: &str = r#"
[proxy.shop]
listen = "127.0.0.1:0"
to = "API"
route = [
  { name = "refund", method = "POST", path = "/orders/{id}/refunds" },
  { name = "ship", method = "POST", path = "/orders/{id}/shipments" },
  { name = "order", method = "GET", path = "/orders/{id}" },
]

[[tool]]
name = "refund"
description = "Refunds an order."
proxy = "shop"
form = true
key = ["id"]
hold_when = { json = "/amount", above = 500 }
input_schema = { type = "object", required = ["id"], properties = { id = {}, amount = {}, metadata = {} } }

[[tool]]
name = "ship"
description = "Ships an order."
proxy = "shop"
key = ["id"]
input_schema = '{"type": "object", "required": ["id"], "properties": {"id": {}}}'

[[tool]]
name = "order"
description = "Shows an order."
proxy = "shop"
input_schema = { type = "object", required = ["id"], properties = { id = {}, expand = {} } }
"#;

#[tokio::test]
async fn tool_arguments_are_escaped_into_the_routes_path_query_and_body() {
    let mut offer = ToolFixture::start(SHOP, &[]).await;
    let refund = r#"{"id": "a b?", "amount": 5, "metadata": {"why": "x&y=z"}}"#;
    assert_eq!(
        state(&offer.call("refund", refund).await),
        ("completed", false)
    );
    assert_eq!(
        state(&offer.call("refund", refund).await),
        ("completed", true)
    );
    let sent = offer.api.next().await;
    assert_eq!(sent.path, "/hooks/orders/a%20b%3F/refunds");
    assert_eq!(sent.body, "amount=5&metadata%5Bwhy%5D=x%26y%3Dz");
    assert_eq!(sent.header("authorization"), Some(format!("Bearer {ACME}")));
    assert!(
        sent.header("idempotency-key").is_some(),
        "an API that is `idempotent` needs it"
    );

    assert_eq!(
        state(&offer.call("ship", r#"{"id": "a b?"}"#).await),
        ("completed", false)
    );
    assert_eq!(offer.api.next().await.body, "{}");
    for _ in 0..2 {
        assert_eq!(
            state(&offer.call("order", r#"{"id": 7, "expand": "items"}"#).await),
            ("completed", false)
        );
        let read = offer.api.next().await;
        assert_eq!(
            [read.method, read.path, read.query],
            ["GET", "/hooks/orders/7", "expand=items"]
        );
    }
    for id in ["..", "7/refunds", ""] {
        assert_eq!(
            offer.call("order", &json!({"id": id}).to_string()).await["state"],
            "invalid"
        );
    }
    assert!(!offer.api.has_more());

    let first = offer.listed("runs").await.pop().unwrap();
    assert_eq!(
        json!([first["source"], first["operation"], first["outcome"]]),
        json!(["shop", "refund", "sent"])
    );
    let public = format!("http://{}/mcp/shop", offer.running.ingest_addr().unwrap());
    assert_eq!(
        request(&public, ACME, "tools/list", "{}")
            .send()
            .await
            .unwrap()
            .status(),
        404
    );
    offer.running.shutdown().await;
}

#[tokio::test]
async fn a_header_that_mirrors_an_argument_must_agree_with_it() {
    let mirrored = SHOP.replace(
        "expand = {}",
        r#"expand = { type = "string", x-mcp-header = "Expand" }"#,
    );
    let offer = ToolFixture::start(&mirrored, &[]).await;
    let meta = json!({"io.modelcontextprotocol/protocolVersion": "2026-07-28", "io.modelcontextprotocol/clientCapabilities": {},
        "io.modelcontextprotocol/clientInfo": {"name": "test", "version": "1"}});
    let params = json!({"name": "order", "arguments": {"id": 7, "expand": "items"}, "_meta": meta})
        .to_string();
    for (expand, status) in [("items", 200), ("all", 400)] {
        let call = request(&offer.url, ACME, "tools/call", &params)
            .header("mcp-protocol-version", "2026-07-28");
        let call = call
            .header("mcp-method", "tools/call")
            .header("mcp-name", "order")
            .header("mcp-param-expand", expand);
        assert_eq!(call.send().await.unwrap().status(), status);
    }
    offer.running.shutdown().await;
}

#[tokio::test]
async fn api_responses_and_operator_decisions_map_to_tool_call_states() {
    let mut offer = ToolFixture::start(SHOP, &[422, 500, 429]).await;
    let answers = [
        (1, "failed", "failed"),
        (2, "uncertain", "uncertain"),
        (3, "unavailable", "completed"),
    ];
    for (id, first, second) in answers {
        let arguments = json!({"id": id, "amount": 5}).to_string();
        assert_eq!(offer.call("refund", &arguments).await["state"], first);
        assert_eq!(offer.call("refund", &arguments).await["state"], second);
    }
    for id in [1, 2, 3, 3] {
        assert_eq!(
            offer.api.next().await.path,
            format!("/hooks/orders/{id}/refunds")
        );
    }
    // Without an amount, all of the order is refunded.
    assert_eq!(offer.call("refund", r#"{"id": 4}"#).await["state"], "held");
    offer.decide("reject").await;
    assert_eq!(
        offer.call("refund", r#"{"id": 4}"#).await["state"],
        "rejected"
    );
    assert_eq!(
        offer.call("refund", r#"{"id": 4, "amount": 5}"#).await["state"],
        "key_reused"
    );
    let calls = offer.listed("runs").await;
    assert_eq!(
        json!([calls[2]["hold_state"], calls.last().unwrap()["status"]]),
        json!(["rejected", 422])
    );
    assert!(!offer.api.has_more());
    offer.running.shutdown().await;
}
