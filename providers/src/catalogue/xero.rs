//! Xero signs the body with HMAC-SHA256. The signature is base64-encoded. The key is the webhook key as text.
//! <https://developer.xero.com/documentation/guides/webhooks/overview/>
//!
//! - Before a webhook becomes active, Xero sends requests without events, some with deliberately invalid signatures. It
//!   expects 200 for valid signatures and 401 for invalid ones, both without a body.

use std::time::Duration;

use crate::handshake::{Answer, Handshake, Proof, When};
use crate::locate::Locate::{Header, Join, Json, Root};
use crate::scheme::{Scheme, Signed};
use crate::{Acknowledgement, Coverage, Events, Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "xero",
    title: "Xero",
    docs: "https://developer.xero.com/documentation/guides/webhooks/overview/",
    scheme: Scheme::Signed(Signed::base64(Header("x-xero-signature"))),
    delivery_id: &[Join(
        "/",
        &[
            Json("/tenantId"),
            Json("/resourceId"),
            Json("/eventType"),
            Json("/eventDateUtc"),
        ],
    )],
    event_type: &[Join(".", &[Json("/eventCategory"), Json("/eventType")])],
    ordering_key: &[Join("/", &[Json("/tenantId"), Json("/resourceId")])],
    version: &[Root("/lastEventSequence")],
    events: Events::Each("/events"),
    handshake: &[Handshake {
        when: &[
            When::Is(Json("/firstEventSequence"), "0"),
            When::Is(Json("/lastEventSequence"), "0"),
            When::Absent(Json("/events/0/resourceId")),
        ],
        proof: Proof::Signature,
        answer: Answer::Empty,
    }],
    reply: Acknowledgement {
        status: 200,
        body: Some(("text/plain", "")),
    },
    refusal: Acknowledgement {
        status: 401,
        body: Some(("", "")),
    },
    ack_deadline: Duration::from_secs(5),
    retry_period: Some(RetryPeriod::hours(
        24,
        "https://developer.xero.com/documentation/guides/webhooks/overview/",
    )),
    retry_horizon: Duration::from_secs(86_400),
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "The source's secret is Xero's webhook key. It looks like base64, but hookgate uses it as plain text. All \
             responses, including rejections, must have no body and no cookies. Xero deactivates a webhook after 24 \
             hours of failures. Events have no id, so hookgate builds one from the event's type, its time and the \
             object that it is about.",
    samples: &[
        Sample {
            event: "INVOICE.UPDATE",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/xero_invoice_update.json"),
            object: "717f2bfc-c6d4-41fd",
        },
        Sample {
            event: "INVOICE.CREATE",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/xero_invoice_create.json"),
            object: "717f2bfc-c6d4-41fd",
        },
        Sample {
            event: "CONTACT.CREATE",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/xero_contact_create.json"),
            object: "717f2bfc-c6d4-41fd",
        },
    ],
    ..super::BUILT_IN
};
