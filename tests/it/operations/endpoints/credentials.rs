//! Tests that the credentials of endpoints are stored only sealed, and shown only to those who may see them.

use hookgate::{EndpointError, EndpointSpec, Running};
use serde_json::{Value, json};

use crate::support::endpoints::{Customer, SHOP, start};
use crate::support::gateway::client;
use crate::support::log::Log;
use crate::support::postgres::database;
use crate::support::rows::{count, tables_with};
use crate::support::sealing::{KEY, NEXT_KEY, rewrap};
use crate::support::work::execute;

const TOKENS: &str = r#"
[[operator.token]]
name = "app"
role = "operate"
secret = { literal = "the-token-of-the-app-0123456789abcdef" }
[[operator.token]]
name = "support"
role = "read"
secret = { literal = "the-token-of-the-support-0123456789abcdef" }
"#;

/// A request with a body is a POST, and always has the same `Idempotency-Key`.
async fn call(gateway: &Running, who: &str, path: &str, body: Option<&Value>) -> Value {
    let url = format!("http://{}/api/v1/{path}", gateway.operator_addr().unwrap());
    let request = match body {
        Some(body) => client()
            .post(url)
            .json(body)
            .header("idempotency-key", "one"),
        None => client().get(url),
    };
    let answer = request
        .bearer_auth(format!("the-token-of-the-{who}-0123456789abcdef"))
        .send()
        .await
        .unwrap();
    assert_eq!(answer.status(), 200, "{path}");
    answer.json().await.unwrap()
}

fn key_of(endpoint: &Value) -> &str {
    endpoint["path"]
        .as_str()
        .unwrap()
        .rsplit('/')
        .next()
        .unwrap()
}

#[tokio::test]
async fn endpoint_secrets_and_url_keys_never_appear_in_tables_logs_or_api_reads() {
    let log = Log::default();
    let _listening = log.listen(tracing::Level::DEBUG);
    let database = database().await;
    let pool = database.pool().await;
    let repair =
        "public_url = 'https://hooks.example.com'\nrepair = { api_url = 'http://127.0.0.1:1' }\n";
    let gateway = start(&database, &format!("{TOKENS}{SHOP}{repair}"), vec![]).await;
    let (secret, token) = ("the-secret-of-acme", "the-api-token-of-acme");
    // While it is disabled, repair asks nobody.
    gateway
        .endpoints()
        .put(EndpointSpec::new("shop.acme"))
        .await
        .unwrap();
    gateway.endpoints().disable("shop.acme").await.unwrap();
    let asked = json!({"name": "shop.acme", "secret": secret, "repair": {"token": token, "repository": "acme/shop"}});
    let made = call(&gateway, "app", "endpoints", Some(&asked)).await;
    assert_eq!(made["has_repair"], true);
    let rotated = call(
        &gateway,
        "app",
        "endpoints/shop.acme/rotate-url",
        Some(&json!({})),
    )
    .await;
    let repeated = call(
        &gateway,
        "app",
        "endpoints/shop.acme/rotate-url",
        Some(&json!({})),
    )
    .await;
    assert_eq!(
        repeated, rotated,
        "an Idempotency-Key makes one new URL of two requests"
    );
    let large = json!({"endpoints": vec![json!({"name": "shop.other", "metadata": {"a": "x".repeat(4000)}}); 20]});
    let bulk = call(&gateway, "app", "endpoints/bulk", Some(&large)).await;
    assert_eq!(count(&pool, "request_keys where body is not null").await, 3);

    assert_eq!(
        call(&gateway, "app", "endpoints/shop.acme", None).await["path"],
        rotated["path"]
    );
    let mut read = String::new();
    for path in ["endpoints", "endpoints/shop.acme", "audit", "sources"] {
        read += &call(&gateway, "support", path, None).await.to_string();
    }
    assert!(read.contains("/in/shop.acme/***"), "{read}");
    let spec = EndpointSpec::new("shop.acme")
        .secret(secret)
        .repair(json!({ "token": token }));
    read += &format!(
        "{spec:?} {:?}",
        gateway.endpoints().get("shop.acme").await.unwrap()
    );
    for hidden in [
        secret,
        token,
        key_of(&made),
        key_of(&rotated),
        key_of(&bulk["items"][0]["endpoint"]),
    ] {
        assert_eq!(
            tables_with(&pool, hidden).await,
            [] as [&str; 0],
            "{hidden}"
        );
        assert!(
            !read.contains(hidden) && !log.text().contains(hidden),
            "{hidden}"
        );
    }
    assert!(!made.to_string().contains(secret) && !made.to_string().contains(token));
    let off = gateway
        .endpoints()
        .put(EndpointSpec::new("shop.acme").without_repair())
        .await
        .unwrap();
    assert!(off.was_changed() && count(&pool, "endpoints where has_repair").await == 0);
    gateway.shutdown().await;
}

#[tokio::test]
async fn rewrap_reseals_all_endpoints_except_one_with_credentials_copied_from_another() {
    let database = database().await;
    let pool = database.pool().await;
    let sealed_with =
        |key: &str| format!("[secrets]\nsealing_key = {{ literal = {key:?} }}\n{SHOP}");
    let gateway = start(&database, &sealed_with(KEY), vec![]).await;
    let more_than_a_page = (0..201)
        .map(|n| EndpointSpec::new(format!("shop.{n}")))
        .collect();
    gateway.endpoints().put_all(more_than_a_page).await.unwrap();
    let acme = Customer::of(&gateway, "shop.acme").await;
    gateway.shutdown().await;
    execute(
        &pool,
        "update hookgate.endpoints set sealed = (select sealed from hookgate.endpoints order by source desc limit 1)
          where source = (select id from hookgate.sources where name = 'shop.7')",
    )
    .await;

    let done: Value =
        serde_json::from_slice(&rewrap(&database, "{ env = \"OLD\" }", &[]).stdout).unwrap();
    assert_eq!(
        (&done["sealed"], &done["unreadable"]),
        (&json!(201), &json!(["endpoint shop.7"]))
    );
    let gateway = start(&database, &sealed_with(NEXT_KEY), vec![]).await;
    assert_eq!(acme.send(&gateway, "one").await.status, 202);
    let endpoints = gateway.endpoints();
    let unreadable = endpoints.put(EndpointSpec::new("shop.7")).await;
    assert!(
        matches!(unreadable, Err(EndpointError::Conflict(_))),
        "{unreadable:?}"
    );
    endpoints.delete("shop.7").await.unwrap();
    assert!(
        endpoints
            .put(EndpointSpec::new("shop.7"))
            .await
            .unwrap()
            .path()
            .is_some()
    );
    gateway.shutdown().await;
}
