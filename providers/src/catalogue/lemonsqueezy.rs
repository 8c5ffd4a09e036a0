//! Lemon Squeezy signs the body with HMAC-SHA256. The signature is hex-encoded.
//! <https://docs.lemonsqueezy.com/help/webhooks/signing-requests>
//!
//! - Events have no id, so retries are detected by the event type, the object and the time of its last change.
//! - Duplicate detection ignores `urls` and `webhook_id`, because both may change in a retry. `urls` holds signed links
//!   that expire after a day. Whether `webhook_id` stays the same is not documented.

use std::time::Duration;

use crate::locate::Locate::{Header, Join, Json};
use crate::scheme::{Scheme, Signed};
use crate::{Coverage, Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "lemonsqueezy",
    title: "Lemon Squeezy",
    docs: "https://docs.lemonsqueezy.com/help/webhooks/signing-requests",
    scheme: Scheme::Signed(Signed::hex(Header("x-signature"))),
    delivery_id: &[Join(
        "/",
        &[
            Json("/meta/event_name"),
            Json("/data/type"),
            Json("/data/id"),
            Json("/data/attributes/updated_at"),
        ],
    )],
    volatile: &["/data/attributes/urls", "/meta/webhook_id"],
    event_type: &[Json("/meta/event_name")],
    ordering_key: &[Join("/", &[Json("/data/type"), Json("/data/id")])],
    version: &[Json("/data/attributes/updated_at")],
    retry_period: Some(RetryPeriod::minutes(
        2,
        "https://github.com/hookdeck/webhook-skills/blob/main/skills/lemon-squeezy-webhooks/references/overview.md",
    )),
    retry_horizon: Duration::from_secs(3_600),
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "Lemon Squeezy counts only a 200 response as success. It retries three times, seconds apart.",
    samples: &[
        Sample {
            event: "order_created",
            headers: &[
                ("content-type", "application/json"),
                ("x-event-name", "order_created"),
            ],
            body: include_str!("../samples/lemonsqueezy_order_created.json"),
            object: "1180271",
        },
        Sample {
            event: "subscription_updated",
            headers: &[
                ("content-type", "application/json"),
                ("x-event-name", "subscription_updated"),
            ],
            body: include_str!("../samples/lemonsqueezy_subscription_updated.json"),
            object: "28451",
        },
        Sample {
            event: "subscription_payment_success",
            headers: &[
                ("content-type", "application/json"),
                ("x-event-name", "subscription_payment_success"),
            ],
            body: include_str!("../samples/lemonsqueezy_subscription_payment_success.json"),
            object: "441180",
        },
        Sample {
            event: "subscription_created",
            headers: &[
                ("content-type", "application/json"),
                ("x-event-name", "subscription_created"),
            ],
            body: include_str!("../samples/lemonsqueezy_subscription_created.json"),
            object: "28451",
        },
        Sample {
            event: "subscription_cancelled",
            headers: &[
                ("content-type", "application/json"),
                ("x-event-name", "subscription_cancelled"),
            ],
            body: include_str!("../samples/lemonsqueezy_subscription_cancelled.json"),
            object: "28451",
        },
        Sample {
            event: "subscription_expired",
            headers: &[
                ("content-type", "application/json"),
                ("x-event-name", "subscription_expired"),
            ],
            body: include_str!("../samples/lemonsqueezy_subscription_expired.json"),
            object: "28451",
        },
        Sample {
            event: "order_refunded",
            headers: &[
                ("content-type", "application/json"),
                ("x-event-name", "order_refunded"),
            ],
            body: include_str!("../samples/lemonsqueezy_order_refunded.json"),
            object: "1180271",
        },
    ],
    ..super::BUILT_IN
};
