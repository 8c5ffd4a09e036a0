//! Box signs with an HMAC-SHA256 of the body followed by the timestamp (RFC 3339). A Box app has a primary and a
//! secondary key, and Box sends one signature for each.
//! <https://developer.box.com/guides/webhooks/v2/signatures-v2/>
//!
//! - Configure both keys as secrets. Each signature is checked against both keys.
//! - The signature covers the raw body, including its escape sequences.

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Listing, Part, Scheme, Signed, Timestamp};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "box",
    title: "Box",
    docs: "https://developer.box.com/guides/webhooks/v2/signatures-v2/",
    scheme: Scheme::Signed(
        Signed::base64(Header("box-signature-primary"))
            .listing(Listing::AlsoIn("box-signature-secondary"))
            .signs(&[Part::Body, Part::Timestamp])
            .timestamp(Timestamp::rfc3339(Header("box-delivery-timestamp")).within(600))
            .only_with(&[
                ("box-signature-version", "1"),
                ("box-signature-algorithm", "HmacSHA256"),
            ]),
    ),
    delivery_id: &[Json("/id")],
    event_type: &[Json("/trigger")],
    ordering_key: &[Json("/source/id")],
    version: &[Json("/created_at")],
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: true,
    },
    quirks: "Box signs each request with both a primary and a secondary key, so you can rotate one key at a time. \
             hookgate assumes that a retry keeps the same delivery id, but this has not been verified.",
    samples: &[Sample {
        event: "FILE.UPLOADED",
        headers: &[("content-type", "application/json")],
        body: r#"{"created_at":"{{now_rfc3339}}","source":{"id":"{{object}}"},"trigger":"FILE.UPLOADED","id":"{{id}}"}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
