//! Worldpay Access signs the body with HMAC-SHA256. The signature header has the form `KEY_ID/SHA256/SIGNATURE`, and
//! the signature is hex-encoded. The secret is `KEY_ID:SECRET`.
//! <https://developer.worldpay.com/products/events/signature>
//!
//! - That header may hold signatures of several keys; only the signature with the configured key id is checked.
//! - Worldpay signs requests only if you have signing enabled. hookgate refuses unsigned requests.
//! - After any response other than 200, Worldpay sends the event again for a week, and may hold back later events:
//!   <https://developer.worldpay.com/products/access/events>

use crate::locate::Locate::{Header, Json};
use crate::scheme::{KeyForm, Listing, Scheme, Signed};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "worldpay",
    title: "Worldpay (Access)",
    docs: "https://developer.worldpay.com/products/events/signature",
    scheme: Scheme::Signed(
        Signed::hex(Header("event-signature"))
            .key(KeyForm::Named)
            .listing(Listing::Named(",", "/"))
            .prefix("SHA256/"),
    ),
    delivery_id: &[Json("/eventId")],
    event_type: &[Json("/eventDetails/type")],
    ordering_key: &[Json("/eventDetails/transactionReference")],
    version: &[Json("/eventTimestamp")],
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "Ask your Worldpay implementation manager to turn on signing and to give you the signing key. The header \
             `Event-Signature` can contain signatures from several keys, in any order.",
    samples: &[
        Sample {
            event: "authorized",
            headers: &[("content-type", "application/json")],
            body: r#"{"eventId":"{{id}}","eventTimestamp":"{{now_rfc3339}}","eventDetails":{"classification":"payment","transactionReference":"{{object}}","type":"authorized","date":"2026-11-30","amount":{"value":1999,"currencyCode":"GBP"}}}"#,
            object: "order-118",
        },
        Sample {
            event: "sentForSettlement",
            headers: &[("content-type", "application/json")],
            body: r#"{"eventId":"{{id}}","eventTimestamp":"{{now_rfc3339}}","eventDetails":{"classification":"payment","transactionReference":"{{object}}","type":"sentForSettlement","date":"2026-11-30"}}"#,
            object: "order-118",
        },
    ],
    ..super::BUILT_IN
};
