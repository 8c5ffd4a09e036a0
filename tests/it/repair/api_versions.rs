//! The notice about a change of the provider's API version.

use hookgate::Running;
use serde_json::{Value, json};

use super::table_status::status;
use crate::support::endpoints::start;
use crate::support::eventually::eventually;
use crate::support::postgres::database;
use crate::support::providers::stripe::Stripe;
use crate::support::providers::{Emit, FakeServer};
use crate::support::rows::count;

const OLD: &str = "2024-06-20";
const NEW: &str = "2025-03-31.basil";

/// An event about an invoice that has these optional fields.
fn invoice_event(
    stripe: &FakeServer<Stripe>,
    event_type: &str,
    version: &str,
    fields: &[&str],
) -> Emit {
    let mut invoice = json!({ "object": "invoice", "id": "in_1" });
    for field in fields {
        invoice[*field] = Value::Null;
    }
    stripe
        .change(event_type, invoice)
        .with_field("api_version", version)
}

async fn wait_for_notice(gateway: &Running, fields: &str) {
    let expected = format!("These fields disappeared: {fields}. ");
    eventually(&expected, true, async || {
        status(gateway).await.1.contains(&expected)
    })
    .await;

    let (is_ok, output) = status(gateway).await;
    let change = format!("Notice: The API version of source shop changed from {OLD} to {NEW} at ");
    assert!(is_ok && output.contains(&change), "{output}");
}

#[tokio::test]
async fn a_new_version_is_a_notice_with_the_removed_fields_also_across_a_restart() {
    let database = database().await;
    let pool = database.pool().await;
    let stripe = FakeServer::<Stripe>::start().await;
    let gateway = start(&database, &stripe.api_source_toml(), Vec::new()).await;
    stripe.deliver_to(gateway.ingest_addr());

    // An event with an id from `hookgate send` does not count.
    let example = invoice_event(&stripe, "invoice.paid", "2020-08-27", &[]);
    stripe
        .emit(example.with_field("id", uuid::Uuid::now_v7().to_string()))
        .await;
    stripe
        .emit(invoice_event(
            &stripe,
            "invoice.paid",
            OLD,
            &["charge", "total"],
        ))
        .await;
    let old_rows = format!("api_versions where version = '{OLD}'");
    eventually("the sample", 1, async || count(&pool, &old_rows).await).await;
    assert_eq!(count(&pool, "api_versions").await, 1);
    assert!(!status(&gateway).await.1.contains("API version"));

    gateway.shutdown().await;
    let gateway = start(&database, &stripe.api_source_toml(), Vec::new()).await;
    stripe.deliver_to(gateway.ingest_addr());
    stripe
        .emit(invoice_event(&stripe, "invoice.paid", NEW, &["total"]))
        .await;
    wait_for_notice(&gateway, "invoice.charge").await;

    // A late webhook in the old version is not another change, and a second event type extends the list.
    stripe
        .emit(invoice_event(&stripe, "invoice.voided", OLD, &["quote"]))
        .await;
    stripe
        .emit(invoice_event(&stripe, "invoice.voided", NEW, &[]))
        .await;
    wait_for_notice(&gateway, "invoice.charge, invoice.quote").await;
}
