//! SavvyCal signs the body with HMAC-SHA256. The signature is hex-encoded and has the prefix `sha256=`.
//! <https://developers.savvycal.com/webhooks>
//!
//! - SavvyCal's example signature is in upper case, so hookgate accepts both upper and lower case.

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Encoding, Scheme, Signed};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "savvycal",
    title: "SavvyCal",
    docs: "https://developers.savvycal.com/webhooks",
    scheme: Scheme::Signed(
        Signed::hex(Header("x-savvycal-signature"))
            .prefix("sha256=")
            .encoding(Encoding::HexAnyCase),
    ),
    delivery_id: &[Json("/id")],
    event_type: &[Json("/type")],
    ordering_key: &[Json("/payload/id")],
    version: &[Json("/occurred_at")],
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "SavvyCal expects a quick 200 response and retries with increasing delays. It does not document whether a \
             retry keeps the same id.",
    samples: &[
        Sample {
            event: "event.created",
            headers: &[("content-type", "application/json")],
            body: r#"{"type":"event.created","id":"{{id}}","occurred_at":"{{now_rfc3339}}","payload":{"id":"{{object}}","state":"confirmed","summary":"Intro call","start_at":"2026-12-03T10:00:00Z"}}"#,
            object: "event_7Yk2Nn5",
        },
        Sample {
            event: "event.canceled",
            headers: &[("content-type", "application/json")],
            body: r#"{"type":"event.canceled","id":"{{id}}","occurred_at":"{{now_rfc3339}}","payload":{"id":"{{object}}","state":"canceled","cancel_reason":"Moved to next week"}}"#,
            object: "event_7Yk2Nn5",
        },
    ],
    ..super::BUILT_IN
};
