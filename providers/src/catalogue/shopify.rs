//! Shopify signs the body with HMAC-SHA256. The signature is base64-encoded. The key is the app's client secret.
//! <https://shopify.dev/docs/apps/build/webhooks/subscribe/https>
//!
//! - Shopify uses two header prefixes: `x-shopify-…`, and `shopify-…` for its newer Events system. A request can have
//!   both. hookgate reads only the headers with the same prefix as the signature that it checks. Like Shopify's
//!   library, it prefers `shopify-…`.
//! - The `Webhook-Id` header identifies duplicates, and is the same on each attempt:
//!   <https://shopify.dev/docs/apps/build/webhooks/verify-deliveries>. The `Event-Id` header identifies the merchant's
//!   action. It is shared by all deliveries for that action, across topics and subscriptions:
//!   <https://shopify.dev/docs/apps/build/webhooks/delivery-structure>. hookgate shows `Event-Id` as the delivery id,
//!   but treats two requests as duplicates only if `Webhook-Id` also matches.
//! - Only the body is signed. The id, topic, shop and time are in headers, so an attacker who captures a request can
//!   change them.
//! - Webhooks created on a store's admin page are signed with a different secret, which that page shows.
//! - After the client secret is rotated, Shopify may use the old secret for another hour, so configure both secrets:
//!   <https://shopify.dev/docs/apps/build/webhooks/verify-deliveries>

use std::time::Duration;

use crate::locate::Condition::Begins;
use crate::locate::Locate::{Family, If, Join, Json, Lit};
use crate::scheme::{Scheme, Signed};
use crate::{Coverage, IdNames, Provider, RetryPeriod, Sample, TypeSign};

/// The key that `admin_graphql_api_id` would give. A deletion has only `id`, and `include_fields` may leave no more:
/// <https://shopify.dev/docs/api/webhooks>
macro_rules! by_id {
    ($topic:literal, $kind:literal) => {
        by_id!($topic, $kind, "/id")
    };
    ($topic:literal, $kind:literal, $id:literal) => {
        If(
            &Begins(Family("topic"), $topic),
            &Join(
                "",
                &[
                    Family("shop-domain"),
                    Lit(concat!("|gid://shopify/", $kind, "/")),
                    Json($id),
                ],
            ),
        )
    };
}

pub(super) const PROVIDER: Provider = Provider {
    name: "shopify",
    title: "Shopify",
    docs: "https://shopify.dev/docs/apps/build/webhooks/subscribe/https",
    scheme: Scheme::Signed(Signed::base64(Family("hmac-sha256")).refuse_empty_body()),
    families: &["shopify-", "x-shopify-"],
    delivery_id: &[Family("event-id"), Family("webhook-id")],
    dedup_scope: &[Family("shop-domain"), Family("topic"), Family("webhook-id")],
    id_names: IdNames::Event("https://shopify.dev/docs/apps/build/webhooks/verify-deliveries"),
    event_type: &[Family("topic")],
    type_signs: &[
        TypeSign::text(
            "/admin_graphql_api_id",
            "gid://shopify/Order/",
            &["orders/"],
        ),
        TypeSign::text(
            "/admin_graphql_api_id",
            "gid://shopify/Product/",
            &["products/"],
        ),
        TypeSign::text(
            "/admin_graphql_api_id",
            "gid://shopify/Refund/",
            &["refunds/"],
        ),
    ],
    ordering_key: &[
        Join("|", &[Family("shop-domain"), Family("resource-id")]),
        Join("|", &[Family("shop-domain"), Json("/admin_graphql_api_id")]),
        by_id!("products/", "Product"),
        by_id!("orders/", "Order"),
        by_id!("draft_orders/", "DraftOrder"),
        by_id!("locations/", "Location"),
        by_id!("themes/", "Theme"),
        Join("|", &[Family("shop-domain"), Json("/id")]),
        by_id!("orders/edited", "Order", "/order_edit/order_id"),
        by_id!("orders/", "Order", "/order_id"),
    ],
    version: &[Family("triggered-at"), Json("/updated_at")],
    ack_deadline: Duration::from_secs(5),
    retry_period: Some(RetryPeriod::hours(
        4,
        "https://shopify.dev/changelog/updates-to-webhook-retry-mechanism",
    )),
    retry_horizon: Duration::from_secs(4 * 3_600),
    // <https://shopify.dev/docs/apps/build/webhooks/subscribe/https>
    reply: super::ANY_2XX,
    covers: Coverage {
        body: true,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Shopify retries 8 times in 4 hours. If all retries fail and the webhook subscription was created through \
             Shopify's API, Shopify deletes the subscription. Shopify expects a response within 5 seconds, including 1 \
             second to connect. It signs with your app's client secret. After you rotate that secret, Shopify may sign \
             with the old one for another hour, so give the source both secrets.",
    samples: &[
        Sample {
            event: "orders/create",
            headers: &headers("orders/create"),
            body: include_str!("../samples/shopify_orders_create.json"),
            object: "5823019417842",
        },
        Sample {
            event: "products/update",
            headers: &headers("products/update"),
            body: include_str!("../samples/shopify_products_update.json"),
            object: "8121440272626",
        },
        Sample {
            event: "app/uninstalled",
            headers: &headers("app/uninstalled"),
            body: include_str!("../samples/shopify_app_uninstalled.json"),
            object: "690933842",
        },
        Sample {
            event: "refunds/create",
            headers: &headers("refunds/create"),
            body: include_str!("../samples/shopify_refunds_create.json"),
            object: "890088186047",
        },
        Sample {
            event: "orders/paid",
            headers: &headers("orders/paid"),
            body: include_str!("../samples/shopify_orders_paid.json"),
            object: "5823019417842",
        },
        Sample {
            event: "orders/updated",
            headers: &headers("orders/updated"),
            body: include_str!("../samples/shopify_orders_updated.json"),
            object: "5823019417842",
        },
        Sample {
            event: "orders/cancelled",
            headers: &headers("orders/cancelled"),
            body: include_str!("../samples/shopify_orders_cancelled.json"),
            object: "5823019417842",
        },
        Sample {
            event: "orders/fulfilled",
            headers: &headers("orders/fulfilled"),
            body: include_str!("../samples/shopify_orders_fulfilled.json"),
            object: "5823019417842",
        },
        Sample {
            event: "products/create",
            headers: &headers("products/create"),
            body: include_str!("../samples/shopify_products_create.json"),
            object: "8121440272626",
        },
        Sample {
            event: "products/delete",
            headers: &headers("products/delete"),
            body: include_str!("../samples/shopify_products_delete.json"),
            object: "8121440272626",
        },
        Sample {
            event: "customers/create",
            headers: &headers("customers/create"),
            body: include_str!("../samples/shopify_customers_create.json"),
            object: "7301155226866",
        },
        Sample {
            event: "customers/data_request",
            headers: &headers("customers/data_request"),
            body: include_str!("../samples/shopify_customers_data_request.json"),
            object: "",
        },
        Sample {
            event: "customers/redact",
            headers: &headers("customers/redact"),
            body: include_str!("../samples/shopify_customers_redact.json"),
            object: "",
        },
        Sample {
            event: "shop/redact",
            headers: &headers("shop/redact"),
            body: include_str!("../samples/shopify_shop_redact.json"),
            object: "",
        },
    ],
    ..super::BUILT_IN
};

const fn headers(topic: &'static str) -> [(&'static str, &'static str); 7] {
    [
        ("x-shopify-topic", topic),
        ("x-shopify-shop-domain", "hookgate-demo.myshopify.com"),
        ("x-shopify-api-version", "2026-04"),
        ("x-shopify-event-id", "{{id}}"),
        ("x-shopify-webhook-id", "{{id}}-1"),
        ("x-shopify-triggered-at", "{{now_rfc3339}}"),
        ("content-type", "application/json"),
    ]
}

#[cfg(test)]
mod tests {
    use crate::{Headers, Request};

    #[test]
    fn a_deletion_has_the_key_of_its_object() {
        let whole = r#"{"id": 7, "admin_graphql_api_id": "gid://shopify/Product/7"}"#;
        for (topic, body) in [
            ("products/update", whole),
            ("products/update", r#"{"id": 7}"#),
            ("products/delete", r#"{"id": 7}"#),
        ] {
            let headers = [
                ("x-shopify-hmac-sha256", "x"),
                ("x-shopify-shop-domain", "shop"),
                ("x-shopify-topic", topic),
            ];
            let headers: Headers = headers.into_iter().collect();
            let request = Request {
                method: "POST",
                url: "/",
                headers: &headers,
                body: body.as_bytes(),
            };
            let events = super::PROVIDER.claimed_events(&request);
            assert_eq!(
                events[0].ordering_key.as_deref(),
                Some("shop|gid://shopify/Product/7")
            );
        }
    }
}
