//! Increase signs with Standard Webhooks, or with its older HMAC-SHA256 of the timestamp (ISO 8601) and the body.
//! <https://increase.com/documentation/webhooks>
//!
//! - Both signatures use the secret as plain text. See `unwrap` in
//!   <https://github.com/Increase/increase-python/blob/main/src/increase/resources/events.py>

use crate::locate::Locate::{Json, Pair};
use crate::scheme::standard_webhooks::SharedSecret;
use crate::scheme::{Part, Scheme, Signed, StandardWebhooks, Timestamp};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "increase",
    title: "Increase",
    docs: "https://increase.com/documentation/webhooks",
    scheme: Scheme::FirstCarried(&[
        Scheme::Signed(
            Signed::hex(Pair("increase-webhook-signature", "v1"))
                .signs(&[Part::Timestamp, Part::Lit("."), Part::Body])
                .timestamp(Timestamp::rfc3339(Pair("increase-webhook-signature", "t"))),
        ),
        Scheme::StandardWebhooks(StandardWebhooks::shared(SharedSecret::Text)),
    ]),
    families: &["webhook-"],
    delivery_id: &[Json("/id")],
    event_type: &[Json("/category")],
    ordering_key: &[Json("/associated_object_id")],
    version: &[Json("/created_at")],
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: true,
    },
    quirks: "The body contains few details, so fetch the object that an event is about from Increase's API.",
    samples: &[Sample {
        event: "account.created",
        headers: &[("content-type", "application/json")],
        body: r#"{"created_at":"{{now_rfc3339}}","associated_object_id":"{{object}}","category":"account.created","id":"{{id}}"}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
