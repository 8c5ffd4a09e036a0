//! Tests which events contain their whole object, and which delete it.

use hookgate_providers::{ALL, Payload, Request, document, element};
use serde_json::{Value, json};

use crate::objects::events;
use crate::signed::{ID, NOW};

#[test]
fn every_sample_has_its_whole_object_where_the_catalogue_says() {
    let mut checked = 0;
    for provider in ALL {
        for sample in provider.samples {
            let (headers, body) = sample.render(ID, NOW);
            let request = Request {
                method: "POST",
                url: "/",
                headers: &headers,
                body: &body,
            };
            let document = document(provider, &request);

            for event in provider.claimed_events(&request) {
                let Some(object) = &event.object else {
                    continue;
                };
                let Payload::Whole(pointer) = object.payload else {
                    continue;
                };
                let pointer = format!("{}{pointer}", event.pointer.as_deref().unwrap_or_default());
                let data = element(&document, &pointer).unwrap_or_default();

                let name = format!("{} {}", provider.name, sample.event);
                assert!(
                    data.starts_with('{') && data.contains(object.short_id()),
                    "{name}"
                );
                assert!(provider.sends_whole_objects(), "{name}");
                checked += 1;
            }
        }
    }
    assert!(checked > 70, "{checked}");
}

/// The application in the README handles this event.
#[test]
fn stripe_has_a_sample_that_deletes_a_customer() {
    let stripe = hookgate_providers::find("stripe").unwrap();
    let (_, body) = stripe.sample("customer.deleted").unwrap().render(ID, NOW);
    let event: Value = serde_json::from_slice(&body).unwrap();

    assert_eq!(event["data"]["object"]["id"], "cus_HookgateDemo01");
    assert_eq!(payload("stripe", &[], &event), Payload::Deleted);
}

/// Classifies an event type from a provider's schema. See `tests/schemas/README.md`.
fn payload_in_schema(provider: &str, event_type: &str) -> Payload {
    let file = format!(
        "{}/tests/schemas/{provider}.tsv",
        env!("CARGO_MANIFEST_DIR")
    );
    let schema = std::fs::read_to_string(file).unwrap();
    let prefix = format!("{event_type}\t");
    let body = schema
        .lines()
        .find_map(|line| line.strip_prefix(&prefix))
        .unwrap();

    let headers = [
        ("x-github-event", event_type.split('.').next().unwrap()),
        ("x-shopify-topic", event_type),
    ];
    payload(provider, &headers, &serde_json::from_str(body).unwrap())
}

fn payload(provider: &str, headers: &[(&str, &str)], body: &Value) -> Payload {
    events(provider, headers, body)[0]
        .object
        .as_ref()
        .unwrap()
        .payload
}

#[test]
fn payloads_are_classified_as_whole_partial_deleted_or_preview() {
    use Payload::{Deleted, Partial, Preview, Whole};

    for (provider, event_type, expected) in [
        ("stripe", "customer.deleted", Deleted),
        (
            "stripe",
            "customer.subscription.deleted",
            Whole("/data/object"),
        ),
        ("stripe", "invoice.upcoming", Preview),
        ("stripe", "v1.invoice.deleted", Deleted),
        ("stripe", "v1.customer.subscription.deleted", Partial),
        ("shopify", "orders/cancelled", Whole("")),
        ("shopify", "orders/delete", Deleted),
        ("shopify", "inventory_levels/disconnect", Deleted),
        ("shopify", "product_listings/remove", Deleted),
        ("shopify", "returns/close", Partial),
        ("shopify", "fulfillment_orders/cancelled", Partial),
        ("github", "issues.deleted", Deleted),
        ("github", "workflow_run.completed", Whole("/workflow_run")),
        ("github", "issues.transferred", Deleted),
        ("github", "push", Partial),
        ("github", "star.deleted", Partial),
        ("chargebee", "customer_deleted", Deleted),
        ("chargebee", "hierarchy_deleted", Whole("/content/customer")),
        ("paddle", "subscription.canceled", Whole("/data")),
        ("paddle", "payment_method.deleted", Deleted),
    ] {
        assert_eq!(
            payload_in_schema(provider, event_type),
            expected,
            "{provider} {event_type}"
        );
    }

    let method =
        json!({ "admin_graphql_api_id": "gid://shopify/CustomerPaymentMethod/1", "token": "1" });
    let revoked = [("x-shopify-topic", "customer_payment_methods/revoke")];
    assert_eq!(payload("shopify", &revoked, &method), Whole(""));

    let comment = json!({ "action": "deleted", "comment": { "id": 1 } });
    assert_eq!(
        payload("gitea", &[("x-gitea-event", "issue_comment")], &comment),
        Deleted
    );
}
