//! PayPal signs with RSA (SHA-256) over the transmission id, the timestamp, the webhook id and the CRC-32 of the body.
//! A header contains the URL of the certificate. hookgate fetches certificates only from PayPal's hosts.
//! <https://developer.paypal.com/api/rest/webhooks/rest/>
//!
//! - **The body is not signed**, only its CRC is. Anyone who captures one request can craft another body with the same
//!   CRC. Fetch the event from PayPal by its id before moving money.
//! - The secret is the webhook's id.
//! - Payouts and their items have no `resource.id`: <https://developer.paypal.com/payouts/webhooks> and
//!   <https://developer.paypal.com/api/payments.payouts-batch/v1/definitions/payout_batch>
//! - An invoice may be nested in `resource.invoice`. This is known only from third parties' code.

use std::time::Duration;

use crate::locate::Locate::Json;
use crate::scheme::Scheme;
use crate::{Coverage, IdNames, Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "paypal",
    title: "PayPal",
    docs: "https://developer.paypal.com/api/rest/webhooks/rest/",
    scheme: Scheme::PayPal,
    delivery_id: &[Json("/id")],
    id_names: IdNames::Event("https://developer.paypal.com/api/rest/webhooks/rest/"),
    event_type: &[Json("/event_type")],
    ordering_key: &[
        Json("/resource/id"),
        Json("/resource/payout_item_id"),
        Json("/resource/batch_header/payout_batch_id"),
        Json("/resource/invoice/id"),
    ],
    version: &[Json("/resource/update_time"), Json("/create_time")],
    retry_period: Some(RetryPeriod::days(
        3,
        "https://developer.paypal.com/api/rest/webhooks/",
    )),
    retry_horizon: Duration::from_secs(259200),
    // <https://developer.paypal.com/api/rest/webhooks/>
    reply: super::ANY_2XX,
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: true,
    },
    quirks: "The body itself is not signed. PayPal signs only a CRC-32 checksum of the body. An attacker can craft \
             another body with the same checksum, so fetch the event from PayPal by its id before you act on it. \
             PayPal makes up to 25 delivery attempts in 3 days. hookgate cannot verify events from PayPal's webhook \
             simulator.",
    samples: &[
        Sample {
            event: "PAYMENT.CAPTURE.COMPLETED",
            headers: HEADERS,
            body: r#"{"id":"{{id}}","event_version":"1.0","create_time":"{{now_rfc3339}}","resource_type":"capture","event_type":"PAYMENT.CAPTURE.COMPLETED","resource":{"id":"{{object}}","status":"COMPLETED","amount":{"currency_code":"EUR","value":"19.99"},"update_time":"{{now_rfc3339}}"}}"#,
            object: "7LJ12345AB678901C",
        },
        Sample {
            event: "CHECKOUT.ORDER.APPROVED",
            headers: HEADERS,
            body: include_str!("../samples/paypal_checkout_order_approved.json"),
            object: "5HG12345AB678901C",
        },
        Sample {
            event: "PAYMENT.CAPTURE.REFUNDED",
            headers: HEADERS,
            body: include_str!("../samples/paypal_payment_capture_refunded.json"),
            object: "1HG12345AB678901C",
        },
        Sample {
            event: "BILLING.SUBSCRIPTION.ACTIVATED",
            headers: HEADERS,
            body: include_str!("../samples/paypal_billing_subscription_activated.json"),
            object: "I-HGATE7YK2NN5",
        },
        Sample {
            event: "BILLING.SUBSCRIPTION.CANCELLED",
            headers: HEADERS,
            body: include_str!("../samples/paypal_billing_subscription_cancelled.json"),
            object: "I-HGATE7YK2NN5",
        },
    ],
    ..super::BUILT_IN
};

const HEADERS: &[(&str, &str)] = &[
    ("content-type", "application/json"),
    (
        "paypal-cert-url",
        "https://api.sandbox.paypal.com/v1/notifications/certs/CERT-hookgate",
    ),
];
