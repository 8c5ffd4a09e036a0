//! Lists that are read for each customer, and lists with expanded fields.

use serde_json::{Value, json};

use super::{list_all, stripe_reader};
use crate::support::scripted_server::ScriptedServer;

fn page(items: &[Value], has_more: bool) -> Value {
    json!({ "object": "list", "data": items, "has_more": has_more, "url": "/v1/subscription_items" })
}

/// `respond` gets each request's path and query, with decoded brackets.
async fn serve(respond: fn(&str) -> Value) -> ScriptedServer {
    ScriptedServer::start(move |request| async move {
        let target = request.target.replace("%5B", "[").replace("%5D", "]");
        respond(&target).to_string()
    })
    .await
}

#[tokio::test]
async fn payment_methods_and_tax_ids_are_listed_for_each_customer() {
    let api = serve(|target| match target {
        "/v1/customers?limit=25" => page(&[json!({ "id": "cus_1" })], true),
        "/v1/customers?limit=25&starting_after=cus_1" => page(&[json!({ "id": "cus_2" })], false),
        _ if target.starts_with("/v1/customers/cus_1/") => page(&[], false),
        _ if target.ends_with("starting_after=first") => page(&[json!({ "id": target })], false),
        _ => page(&[json!({ "id": "first" })], true),
    })
    .await;
    let reader = stripe_reader(&api, "");

    for kind in ["payment_method", "tax_id"] {
        let second = format!("/v1/customers/cus_2/{kind}s?limit=100&starting_after=first");
        assert_eq!(
            list_all(&reader, kind).await.unwrap(),
            [json!({ "id": "first" }), json!({ "id": second })]
        );
    }
}

#[tokio::test]
async fn fields_are_expanded_in_lists_and_in_nested_lists() {
    let api = serve(|target| match target {
        "/v1/coupons?expand[0]=data.applies_to&limit=100" => {
            page(&[json!({ "id": "off", "applies_to": "all" })], false)
        }
        // With `data.` in front, the path would be too long for Stripe.
        "/v1/subscriptions?status=all&limit=100" => page(&[json!({ "id": "sub_1" })], false),
        "/v1/subscriptions/sub_1?expand[0]=items.data.price.tiers" => {
            json!({ "id": "sub_1", "items": page(&[], true) })
        }
        "/v1/subscription_items?expand[0]=data.price.tiers&limit=100" => {
            page(&[json!({ "id": "si_1" })], false)
        }
        _ => Value::Null,
    })
    .await;
    let expand = "expand = { coupon = ['applies_to'], subscription = ['items.data.price.tiers'] }";
    let reader = stripe_reader(&api, expand);

    let coupons = list_all(&reader, "coupon").await.unwrap();
    assert_eq!(coupons[0]["applies_to"], "all");
    let subscriptions = list_all(&reader, "subscription").await.unwrap();
    assert_eq!(subscriptions[0]["items"]["data"][0]["id"], "si_1");
}
