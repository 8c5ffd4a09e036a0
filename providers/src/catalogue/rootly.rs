//! Rootly signs with an HMAC-SHA256 of the timestamp and the body, with nothing between them.
//! <https://docs.rootly.com/configuration/webhooks>

use crate::locate::Locate::{Json, Pair};
use crate::scheme::{Listing, Part, Scheme, Signed, Timestamp};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "rootly",
    title: "Rootly",
    docs: "https://docs.rootly.com/configuration/webhooks",
    scheme: Scheme::Signed(
        Signed::hex(Pair("x-rootly-signature", "v1"))
            .listing(Listing::TrimmedPairs(","))
            .signs(&[Part::Timestamp, Part::Body])
            .timestamp(Timestamp::seconds(Pair("x-rootly-signature", "t"))),
    ),
    delivery_id: &[Json("/event/id")],
    event_type: &[Json("/event/type")],
    ordering_key: &[Json("/data/id")],
    version: &[Json("/data/updated_at"), Json("/event/issued_at")],
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: true,
    },
    quirks: "Rootly signs a timestamp followed by the body, with no separator between them. If a body began with a \
             digit, an attacker could move that digit to the end of the timestamp without changing the signature. This \
             is harmless, because the body is a JSON object, which never begins with a digit.",
    samples: &[
        Sample {
            event: "incident.created",
            headers: &[("content-type", "application/json")],
            body: r#"{"event":{"id":"{{id}}","type":"incident.created","issued_at":"{{now_rfc3339}}"},"data":{"id":"{{object}}","title":"Checkout is slow","status":"started","severity":{"slug":"sev1"},"updated_at":"{{now_rfc3339}}"}}"#,
            object: "8a1f-7Yk2Nn5",
        },
        Sample {
            event: "incident.resolved",
            headers: &[("content-type", "application/json")],
            body: r#"{"event":{"id":"{{id}}","type":"incident.resolved","issued_at":"{{now_rfc3339}}"},"data":{"id":"{{object}}","title":"Checkout is slow","status":"resolved","updated_at":"{{now_rfc3339}}"}}"#,
            object: "8a1f-7Yk2Nn5",
        },
    ],
    ..super::BUILT_IN
};
