//! Stripe signs the timestamp and the body with HMAC-SHA256. The signature header has the timestamp (`t`) and one `v1`
//! signature per active secret, so you can rotate secrets.
//! <https://docs.stripe.com/webhooks#verify-manually>
//!
//! - The key is the whole secret as text, `whsec_` included.
//! - Stripe adds `v0` signatures only for testing, so hookgate ignores them.
//! - Official libraries disagree on how to treat a repeated `t`, and they accept any future timestamp. hookgate refuses
//!   a repeated `t`, and timestamps more than five minutes in the past or future.
//! - Each attempt has a new timestamp and signature. Stripe does not document its response timeout, so hookgate assumes
//!   ten seconds.
//! - A Connect event is about an object of a connected account, so its ordering key includes that account.
//! - `created` is in whole seconds, and Stripe says not to order events by it:
//!   <https://docs.stripe.com/webhooks#event-ordering>. hookgate still uses it as the version, because a snapshot (v1)
//!   event has no other value that increases.
//! - Thin (v2) events name their object in `related_object` and write `created` as a date. Both kinds of event can be
//!   about the same object, so the object's version is in whole seconds for both.

use std::time::Duration;

use crate::locate::Locate::{Join, Json, Pair};
use crate::scheme::{Part, Scheme, Signed, Timestamp};
use crate::{Coverage, IdNames, Provider, RetryPeriod, Sample};

const HEADER: &str = "stripe-signature";

pub(super) const PROVIDER: Provider = Provider {
    name: "stripe",
    title: "Stripe",
    docs: "https://docs.stripe.com/webhooks",
    scheme: Scheme::Signed(
        Signed::hex(Pair(HEADER, "v1"))
            .signs(&[Part::Timestamp, Part::Lit("."), Part::Body])
            .timestamp(Timestamp::seconds(Pair(HEADER, "t")))
            .refuse_empty_body(),
    ),
    delivery_id: &[Json("/id")],
    id_names: IdNames::Event("https://docs.stripe.com/webhooks"),
    volatile: &["/pending_webhooks"],
    event_type: &[Json("/type")],
    ordering_key: &[
        Join("/", &[Json("/account"), Json("/data/object/id")]),
        Json("/data/object/id"),
        Join("/", &[Json("/context"), Json("/related_object/id")]),
        Json("/related_object/id"),
    ],
    version: &[Json("/created")],
    // Stripe retries automatically for three days. Users can resend an event for 15 days from the Dashboard, and for 30
    // days with the Stripe CLI.
    retry_period: Some(RetryPeriod::days(3, "https://docs.stripe.com/webhooks")),
    retry_horizon: Duration::from_secs(30 * 86_400),
    // <https://docs.stripe.com/webhooks>
    reply: super::ANY_2XX,
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: true,
    },
    quirks: "Events may arrive out of order, so an event may show an outdated state of its object, such as an invoice. \
             Fetch the current state from Stripe's API. The JSON field `created` gives an event's time in whole \
             seconds, which is too coarse to order events. Two events may describe the same change. A resent event \
             keeps its id.",
    samples: &[
        Sample {
            event: "invoice.paid",
            headers: HEADERS,
            body: include_str!("../samples/stripe_invoice_paid.json"),
            object: "in_1QhGate7Yk2Nn5",
        },
        Sample {
            event: "customer.subscription.updated",
            headers: HEADERS,
            body: include_str!("../samples/stripe_subscription_updated.json"),
            object: "sub_1QhGate7Yk2Nn5",
        },
        Sample {
            event: "v1.billing.meter.error_report_triggered",
            headers: HEADERS,
            body: include_str!("../samples/stripe_thin_meter_error.json"),
            object: "mtr_test_61QhGate7Yk2Nn5",
        },
        Sample {
            event: "payment_intent.succeeded",
            headers: HEADERS,
            body: include_str!("../samples/stripe_payment_intent_succeeded.json"),
            object: "pi_3QhGate7Yk2Nn5",
        },
        Sample {
            event: "charge.refunded",
            headers: HEADERS,
            body: include_str!("../samples/stripe_charge_refunded.json"),
            object: "ch_3QhGate7Yk2Nn5",
        },
        Sample {
            event: "checkout.session.completed",
            headers: HEADERS,
            body: include_str!("../samples/stripe_checkout_session_completed.json"),
            object: "cs_test_7Yk2Nn5",
        },
        Sample {
            event: "invoice.payment_failed",
            headers: HEADERS,
            body: include_str!("../samples/stripe_invoice_payment_failed.json"),
            object: "in_1QhGate7Yk2Nn5",
        },
        Sample {
            event: "charge.dispute.created",
            headers: HEADERS,
            body: include_str!("../samples/stripe_dispute_created.json"),
            object: "du_1QhGate7Yk2Nn5",
        },
        Sample {
            event: "charge.dispute.closed",
            headers: HEADERS,
            body: include_str!("../samples/stripe_dispute_closed.json"),
            object: "du_1QhGate7Yk2Nn5",
        },
        Sample {
            event: "customer.created",
            headers: HEADERS,
            body: include_str!("../samples/stripe_customer_created.json"),
            object: "cus_HookgateDemo01",
        },
        Sample {
            event: "customer.subscription.created",
            headers: HEADERS,
            body: include_str!("../samples/stripe_subscription_created.json"),
            object: "sub_1QhGate7Yk2Nn5",
        },
        Sample {
            event: "customer.subscription.deleted",
            headers: HEADERS,
            body: include_str!("../samples/stripe_subscription_deleted.json"),
            object: "sub_1QhGate7Yk2Nn5",
        },
        Sample {
            event: "customer.subscription.trial_will_end",
            headers: HEADERS,
            body: include_str!("../samples/stripe_subscription_trial_will_end.json"),
            object: "sub_1QhGate7Yk2Nn5",
        },
        Sample {
            event: "invoice.payment_succeeded",
            headers: HEADERS,
            body: include_str!("../samples/stripe_invoice_payment_succeeded.json"),
            object: "in_1QhGate7Yk2Nn5",
        },
        Sample {
            event: "payment_intent.payment_failed",
            headers: HEADERS,
            body: include_str!("../samples/stripe_payment_intent_payment_failed.json"),
            object: "pi_3QhGate7Yk2Nn5",
        },
        Sample {
            event: "checkout.session.expired",
            headers: HEADERS,
            body: include_str!("../samples/stripe_checkout_session_expired.json"),
            object: "cs_test_7Yk2Nn5",
        },
        Sample {
            event: "checkout.session.async_payment_succeeded",
            headers: HEADERS,
            body: include_str!("../samples/stripe_checkout_session_async_payment_succeeded.json"),
            object: "cs_test_7Yk2Nn5",
        },
        Sample {
            event: "customer.updated",
            headers: HEADERS,
            body: include_str!("../samples/stripe_customer_updated.json"),
            object: "cus_HookgateDemo01",
        },
        Sample {
            event: "customer.deleted",
            headers: HEADERS,
            body: include_str!("../samples/stripe_customer_deleted.json"),
            object: "cus_HookgateDemo01",
        },
    ],
    ..super::BUILT_IN
};

const HEADERS: &[(&str, &str)] = &[
    ("content-type", "application/json; charset=utf-8"),
    (
        "user-agent",
        "Stripe/1.0 (+https://stripe.com/docs/webhooks)",
    ),
];
