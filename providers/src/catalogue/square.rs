//! Square signs the registered URL and the body with HMAC-SHA256. The signature is base64-encoded.
//! <https://developer.squareup.com/docs/webhooks/step3validate>
//!
//! - The older header `x-square-signature` (SHA-1) is ignored.
//! - Events about one customer order have different values in `data.type`, such as `order_created` and `order_updated`.
//!   The ordering key normally includes `data.type`, so these events would get different keys. For them, hookgate
//!   builds the key from `order_id` instead:
//!   <https://github.com/square/square-php-sdk/blob/master/src/Types/OrderUpdatedEventData.php>
//! - A booking's `data.id` ends with its version, so the key uses the booking's own id. The deletion of a shift or a
//!   timecard has the `data.type` `labor`, so the key uses the type that their other events have:
//!   <https://github.com/square/connect-api-specification/blob/HEAD/api.json>
//! - Retries end after 24 or 72 hours, depending on which documentation page you read:
//!   <https://developer.squareup.com/docs/webhooks-api/delivery-sla>

use crate::locate::Condition::OneOf;
use crate::locate::Locate::{Header, If, Join, Json, Lit};
use crate::scheme::{Part, Scheme, Signed};
use crate::{Coverage, IdNames, Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "square",
    title: "Square",
    docs: "https://developer.squareup.com/docs/webhooks/step3validate",
    scheme: Scheme::Signed(
        Signed::base64(Header("x-square-hmacsha256-signature")).signs(&[Part::Url, Part::Body]),
    ),
    delivery_id: &[Json("/event_id")],
    id_names: IdNames::Event("https://developer.squareup.com/docs/webhooks/step4manage"),
    event_type: &[Json("/type")],
    ordering_key: &[
        Join(
            "/",
            &[
                Json("/merchant_id"),
                Lit("order"),
                Json("/data/object/order_created/order_id"),
            ],
        ),
        Join(
            "/",
            &[
                Json("/merchant_id"),
                Lit("order"),
                Json("/data/object/order_updated/order_id"),
            ],
        ),
        Join(
            "/",
            &[
                Json("/merchant_id"),
                Lit("order"),
                Json("/data/object/order_fulfillment_updated/order_id"),
            ],
        ),
        Join(
            "/",
            &[
                Json("/merchant_id"),
                Lit("booking"),
                Json("/data/object/booking/id"),
            ],
        ),
        If(
            &OneOf(Json("/type"), &["labor.shift.deleted"]),
            &Join("/", &[Json("/merchant_id"), Lit("shift"), Json("/data/id")]),
        ),
        If(
            &OneOf(Json("/type"), &["labor.timecard.deleted"]),
            &Join(
                "/",
                &[Json("/merchant_id"), Lit("timecard"), Json("/data/id")],
            ),
        ),
        Join(
            "/",
            &[Json("/merchant_id"), Json("/data/type"), Json("/data/id")],
        ),
    ],
    version: &[Json("/created_at")],
    // <https://developer.squareup.com/docs/webhooks/troubleshooting>
    reply: super::ANY_2XX,
    retry_period: Some(RetryPeriod::hours(
        24,
        "https://developer.squareup.com/docs/webhooks/troubleshooting",
    )),
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "The signature covers the request's URL. So the URL that you register with Square must exactly match the \
             source's public URL. Square retries for 24 hours. A retry has the same value in the JSON field \
             `event_id`.",
    samples: &[
        Sample {
            event: "payment.updated",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/square_payment_updated.json"),
            object: "KkAkhdMsgzn59SM8A89WgKwekxLZY",
        },
        Sample {
            event: "order.created",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/square_order_created.json"),
            object: "eA3vssLHKJrv9H0IdJCM3gNqfdcZY",
        },
        Sample {
            event: "refund.created",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/square_refund_created.json"),
            object: "KkAkhdMsgzn59SM8A89WgKwekxLZY_p",
        },
    ],
    ..super::BUILT_IN
};
