//! Qonto signs with an HMAC-SHA256 of the timestamp and the body.
//! <https://docs.qonto.com/guides/webhooks/setup>
//!
//! - Qonto does not document the timestamp's unit, so hookgate assumes seconds. The body's field names are unverified.
//!   Confirm the unit and the names with a test event.

use std::time::Duration;

use crate::locate::Locate::{Json, Pair};
use crate::scheme::{Part, Scheme, Signed, Timestamp};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "qonto",
    title: "Qonto",
    docs: "https://docs.qonto.com/guides/webhooks/setup",
    scheme: Scheme::Signed(
        Signed::hex(Pair("x-qonto-signature", "v1"))
            .signs(&[Part::Timestamp, Part::Lit("."), Part::Body])
            .timestamp(Timestamp::seconds(Pair("x-qonto-signature", "t"))),
    ),
    event_type: &[Json("/type")],
    ordering_key: &[Json("/data/id"), Json("/id")],
    ack_deadline: Duration::from_secs(1),
    covers: Coverage {
        body: true,
        id: false,
        event_type: true,
        time: true,
    },
    quirks: "Qonto waits only one second for a response. The JSON field names that hookgate uses for Qonto have not \
             been verified. By default, hookgate reads no delivery id. Find the event's id in a real request, and put \
             its location in the source's setting `delivery_id`.",
    samples: &[Sample {
        event: "transactions.created",
        headers: &[("content-type", "application/json")],
        body: r#"{"type":"transactions.created","data":{"id":"{{object}}","side":"debit","amount":"12.00","currency":"EUR","settled_at":"{{now_rfc3339}}"}}"#,
        object: "tx-7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
