//! Every kind of handler gets an endpoint's name, tenant and metadata.

use hookgate::{Context, EndpointSpec, HandlerError, Raw, on};
use serde_json::{Value, json};
use tokio::sync::mpsc::unbounded_channel;

use crate::support::destination::Destination;
use crate::support::endpoints::{Customer, SHOP, start};
use crate::support::gateway::Signed;
use crate::support::operator::post;
use crate::support::postgres::database;

fn metadata() -> Value {
    json!({ "plan": "gold", "name": "Müller & 100% \"Söhne\" 🛒\n" })
}

fn acme() -> EndpointSpec {
    EndpointSpec::new("shop.acme")
        .tenant("customer:7")
        .metadata(metadata())
}

fn forward(name: &str, to: &Destination, more: &str) -> String {
    format!(
        "[[forward]]\nname = '{name}'\nfrom = 'shop'\nto = '{}'\nsign = 'none'\n{more}\n",
        to.url()
    )
}

#[tokio::test]
async fn a_rust_handler_gets_the_endpoints_current_metadata() {
    let (database, (seen, mut events)) = (database().await, unbounded_channel());
    let handler = on("*", &["*"])
        .name("app")
        .run(move |_: Raw, cx: &mut Context| {
            let delivery = cx.delivery();
            let _ = seen.send(json!([
                delivery.source(),
                delivery.tenant(),
                delivery.metadata()
            ]));
            async { Ok::<(), HandlerError>(()) }
        });
    let gateway = start(&database, SHOP, vec![handler]).await;
    let customer = Customer::with(&gateway, acme(), "secret").await;
    customer.send(&gateway, "1").await;
    assert_eq!(
        events.recv().await,
        Some(json!(["shop.acme", "customer:7", metadata()]))
    );

    // A large payload is not read together with its claim.
    gateway
        .endpoints()
        .put(acme().metadata(json!({ "plan": "free" })))
        .await
        .unwrap();
    let large = json!({ "text": "a".repeat(500_000) }).to_string();
    customer
        .event("2", "push", large)
        .send(gateway.ingest_addr().unwrap())
        .await;
    assert_eq!(
        events.recv().await,
        Some(json!(["shop.acme", "customer:7", { "plan": "free" }]))
    );

    Signed::github("3", "push", "{}")
        .send(gateway.ingest_addr().unwrap())
        .await;
    assert_eq!(events.recv().await, Some(json!(["github", null, null])));
    gateway.shutdown().await;
}

#[tokio::test]
async fn forwards_and_pull_jobs_have_the_metadata_and_a_sender_can_not_set_it() {
    let (database, mut app) = (database().await, Destination::answering(&[]).await);
    let more = format!(
        "{SHOP}{}[[pull]]\nname = 'agent'\nfrom = 'shop'\n",
        forward("app", &app, "")
    );
    let gateway = start(&database, &more, vec![]).await;
    Customer::with(&gateway, acme(), "secret")
        .await
        .send(&gateway, "1")
        .await;
    let arrived = app.next().await;
    assert_eq!(
        arrived.header("hookgate-source").as_deref(),
        Some("shop.acme")
    );
    assert_eq!(
        arrived.header("hookgate-tenant").as_deref(),
        Some("customer:7")
    );
    let header = arrived.header("hookgate-metadata").unwrap();
    assert!(header.is_ascii(), "{header}");
    assert_eq!(serde_json::from_str::<Value>(&header).unwrap(), metadata());

    let claimed = post(&gateway, "pull/agent/claim", json!({ "claim": "1" }))
        .await
        .1;
    assert_eq!(
        (
            &claimed["jobs"][0]["tenant"],
            &claimed["jobs"][0]["metadata"]
        ),
        (&json!("customer:7"), &metadata())
    );

    let event = Customer::of(&gateway, "shop.bolt")
        .await
        .event("2", "push", "{}");
    event
        .with("hookgate-metadata", r#"{"plan":"gold"}"#)
        .send(gateway.ingest_addr().unwrap())
        .await;
    assert_eq!(app.next().await.header("hookgate-metadata"), None);
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_transform_can_read_endpoint_metadata_and_remove_its_header() {
    let (database, mut app) = (database().await, Destination::answering(&[]).await);
    let script = "transform = 'e => e.id === \"1\" ? e : { body: [e.tenant, e.metadata.plan], headers: { \"hookgate-metadata\": null } }'";
    let gateway = start(
        &database,
        &format!("{SHOP}{}", forward("app", &app, script)),
        vec![],
    )
    .await;
    let customer = Customer::with(&gateway, acme(), "secret").await;
    customer.send(&gateway, "1").await;
    let unchanged = app.next().await;
    assert!(
        unchanged.body == r#"{"after":"1"}"# && unchanged.header("hookgate-metadata").is_some()
    );
    customer.send(&gateway, "2").await;
    let shaped = app.next().await;
    assert_eq!(shaped.body, r#"["customer:7","gold"]"#);
    assert_eq!(shaped.header("hookgate-metadata"), None);
    gateway.shutdown().await;
}
