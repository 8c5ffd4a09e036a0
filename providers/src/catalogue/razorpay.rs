//! Razorpay signs the body with HMAC-SHA256. The signature is hex-encoded.
//! <https://razorpay.com/docs/webhooks/validate-test/>
//!
//! - After you change the secret, retries of older events are still signed with the old secret. Keep both secrets
//!   configured for a day.
//! - The response timeout of 5 seconds is unverified.

use std::time::Duration;

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Scheme, Signed};
use crate::{Coverage, IdNames, Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "razorpay",
    title: "Razorpay",
    docs: "https://razorpay.com/docs/webhooks/validate-test/",
    scheme: Scheme::Signed(Signed::hex(Header("x-razorpay-signature"))),
    delivery_id: &[Header("x-razorpay-event-id")],
    id_names: IdNames::Event("https://razorpay.com/docs/webhooks/validate-test/"),
    event_type: &[Json("/event")],
    ordering_key: &[
        // A subscription's event may also contain a payment: <https://razorpay.com/docs/webhooks/subscriptions>
        Json("/payload/subscription/entity/id"),
        Json("/payload/payment/entity/id"),
        Json("/payload/order/entity/id"),
        Json("/payload/refund/entity/id"),
    ],
    version: &[Json("/created_at")],
    ack_deadline: Duration::from_secs(5),
    retry_period: Some(RetryPeriod::hours(
        24,
        "https://razorpay.com/docs/webhooks/best-practices/",
    )),
    retry_horizon: Duration::from_secs(15 * 86_400),
    // <https://razorpay.com/docs/webhooks/best-practices/>
    reply: super::ANY_2XX,
    covers: Coverage {
        body: true,
        id: false,
        event_type: true,
        time: false,
    },
    quirks: "Razorpay retries for 24 hours and then disables the webhook. You can ask Razorpay to resend an event for \
             up to 15 days. A resent event is signed with the secret that was valid when the event happened. This \
             provider does not verify callbacks from Razorpay Checkout, which use a different signature scheme.",
    samples: &[
        Sample {
            event: "payment.captured",
            headers: &[
                ("content-type", "application/json"),
                ("x-razorpay-event-id", "{{id}}"),
            ],
            body: include_str!("../samples/razorpay_payment_captured.json"),
            object: "pay_7Yk2Nn5",
        },
        Sample {
            event: "refund.processed",
            headers: &[
                ("content-type", "application/json"),
                ("x-razorpay-event-id", "{{id}}"),
            ],
            body: include_str!("../samples/razorpay_refund_processed.json"),
            object: "rfnd_7Yk2Nn5",
        },
        Sample {
            event: "subscription.activated",
            headers: &[
                ("content-type", "application/json"),
                ("x-razorpay-event-id", "{{id}}"),
            ],
            body: include_str!("../samples/razorpay_subscription_activated.json"),
            object: "sub_7Yk2Nn5",
        },
    ],
    ..super::BUILT_IN
};
