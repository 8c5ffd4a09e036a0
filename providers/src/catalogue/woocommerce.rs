//! WooCommerce signs the body with HMAC-SHA256. The signature is base64-encoded. The key is the secret. HTML entities
//! in the secret, such as `&amp;`, are decoded first.
//! <https://woocommerce.com/document/webhooks/>
//!
//! - `X-WC-Webhook-Delivery-ID` cannot be the delivery id. It changes with each attempt, and two different deliveries
//!   in the same second share one value.
//! - When a webhook is saved, WooCommerce sends an unsigned form `webhook_id=…` and expects 200. The form contains no
//!   event.

use std::time::Duration;

use crate::handshake::{Answer, Handshake, Proof, When};
use crate::locate::Locate::{Form, Header, Join, Json};
use crate::scheme::{KeyForm, Scheme, Signed};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "woocommerce",
    title: "WooCommerce",
    docs: "https://woocommerce.com/document/webhooks/",
    scheme: Scheme::Signed(
        Signed::base64(Header("x-wc-webhook-signature")).key(KeyForm::HtmlEscaped),
    ),
    event_type: &[Header("x-wc-webhook-topic")],
    ordering_key: &[
        Join(
            "/",
            &[
                Header("x-wc-webhook-source"),
                Header("x-wc-webhook-resource"),
                Json("/id"),
            ],
        ),
        Join("/", &[Header("x-wc-webhook-resource"), Json("/id")]),
    ],
    version: &[Json("/date_modified_gmt")],
    handshake: &[Handshake {
        when: &[
            When::Present(Form("webhook_id")),
            When::Absent(Header("x-wc-webhook-topic")),
            When::Absent(Header("x-wc-webhook-signature")),
        ],
        proof: Proof::Nothing,
        answer: Answer::Empty,
    }],
    ack_deadline: Duration::from_secs(60),
    resends_automatically: false,
    // <https://woocommerce.com/document/webhooks/>
    reply: super::ANY_2XX,
    covers: Coverage {
        body: true,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "WooCommerce does not retry, and it disables the webhook after 5 failures in a row. Events have no usable \
             id, so your handler must detect duplicates itself, by comparing the JSON field `date_modified_gmt`. \
             Response statuses from 200 to 302 count as success.",
    samples: &[
        Sample {
            event: "order.created",
            headers: &headers("order.created", "order", "created"),
            body: include_str!("../samples/woocommerce_order_created.json"),
            object: "727",
        },
        Sample {
            event: "order.updated",
            headers: &headers("order.updated", "order", "updated"),
            body: include_str!("../samples/woocommerce_order_updated.json"),
            object: "727",
        },
        Sample {
            event: "product.updated",
            headers: &headers("product.updated", "product", "updated"),
            body: include_str!("../samples/woocommerce_product_updated.json"),
            object: "93",
        },
    ],
    ..super::BUILT_IN
};

const fn headers(
    topic: &'static str,
    resource: &'static str,
    event: &'static str,
) -> [(&'static str, &'static str); 8] {
    [
        ("content-type", "application/json"),
        ("user-agent", "WooCommerce/9.8 Hookshot (WordPress/6.9)"),
        ("x-wc-webhook-source", "https://shop.example/"),
        ("x-wc-webhook-topic", topic),
        ("x-wc-webhook-resource", resource),
        ("x-wc-webhook-event", event),
        ("x-wc-webhook-id", "3"),
        ("x-wc-webhook-delivery-id", "8f1c{{now}}"),
    ]
}
