//! Paddle Billing signs with an HMAC-SHA256 of the timestamp and the body. The signature header contains `key=value`
//! pairs, separated by semicolons.
//! <https://developer.paddle.com/webhooks/about/signature-verification>
//!
//! - During secret rotation, the signature header has several `h1` signatures. hookgate accepts a match with any of
//!   them, while Paddle's Node library checks only the last.
//! - `event_id` is the same for each attempt and for each destination; `notification_id` is not:
//!   <https://developer.paddle.com/webhooks/about/how-webhooks-work>
//! - Paddle makes up to 60 attempts in about two days. In a sandbox, it makes three attempts in two minutes:
//!   <https://developer.paddle.com/webhooks/about/respond-to-webhooks>
//! - Paddle suggests a timestamp tolerance of 5 seconds, which normal clock drift sometimes exceeds. hookgate allows
//!   five minutes.

use std::time::Duration;

use crate::locate::Locate::{Json, Pair};
use crate::scheme::{Listing, Part, Scheme, Signed, Timestamp};
use crate::{Coverage, IdNames, Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "paddle",
    title: "Paddle Billing",
    docs: "https://developer.paddle.com/webhooks/about/signature-verification",
    scheme: Scheme::Signed(
        Signed::hex(Pair("paddle-signature", "h1"))
            .listing(Listing::Pairs(";"))
            .signs(&[Part::Timestamp, Part::Lit(":"), Part::Body])
            .timestamp(Timestamp::seconds(Pair("paddle-signature", "ts"))),
    ),
    delivery_id: &[Json("/event_id")],
    id_names: IdNames::Event("https://developer.paddle.com/webhooks/about/how-webhooks-work"),
    event_type: &[Json("/event_type")],
    ordering_key: &[Json("/data/id")],
    version: &[Json("/occurred_at")],
    volatile: &["/notification_id"],
    ack_deadline: Duration::from_secs(5),
    retry_period: Some(RetryPeriod::days(
        2,
        "https://developer.paddle.com/webhooks/about/respond-to-webhooks",
    )),
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: true,
    },
    quirks: "Only a 200 response within 5 seconds counts as success. Paddle makes up to 60 delivery attempts in about \
             2 days. In its sandbox environment, Paddle makes 3 attempts in 2 minutes.",
    samples: &[
        Sample {
            event: "transaction.completed",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/paddle_transaction_completed.json"),
            object: "txn_01h7yk2nn5",
        },
        Sample {
            event: "subscription.created",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/paddle_subscription_created.json"),
            object: "sub_01h7yk2nn5",
        },
        Sample {
            event: "subscription.updated",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/paddle_subscription_updated.json"),
            object: "sub_01h7yk2nn5",
        },
        Sample {
            event: "subscription.activated",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/paddle_subscription_activated.json"),
            object: "sub_01h7yk2nn5",
        },
        Sample {
            event: "subscription.canceled",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/paddle_subscription_canceled.json"),
            object: "sub_01h7yk2nn5",
        },
        Sample {
            event: "transaction.payment_failed",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/paddle_transaction_payment_failed.json"),
            object: "txn_01h7yk2nn5",
        },
    ],
    ..super::BUILT_IN
};
