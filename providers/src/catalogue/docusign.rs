//! DocuSign Connect signs the body with HMAC-SHA256. The signature is base64-encoded. Each active key has its own
//! numbered header.
//! <https://developers.docusign.com/platform/webhooks/connect/hmac/>
//!
//! - Events have no id, so hookgate builds one from the id of the envelope (a set of documents to sign), the event type
//!   and `generatedDateTime`. DocuSign does not document whether a retry keeps that time. If the time changes, the
//!   retry is handled as a new event.
//! - If the Connect configuration requires acknowledgement, only a 200 response counts as success.
//! - DocuSign's SDK mentions up to ten retries, at least a day apart, but no total duration (`requiresAcknowledgement`
//!   in <https://www.npmjs.com/package/docusign-esign>). Users can also resend events from DocuSign's logs, which go
//!   back 15 days:
//!   <https://developers.docusign.com/docs/esign-rest-api/reference/connect/connectevents>
//! - This definition is for single messages (JSON SIM), DocuSign's default. Aggregated messages and XML have no event
//!   name.

use std::time::Duration;

use crate::locate::Locate::{Header, Join, Json};
use crate::scheme::{Listing, Scheme, Signed};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "docusign",
    title: "DocuSign Connect",
    docs: "https://developers.docusign.com/platform/webhooks/connect/hmac/",
    scheme: Scheme::Signed(
        Signed::base64(Header("x-docusign-signature-"))
            .listing(Listing::Numbered)
            .only_if(&[("x-authorization-digest", "HMACSHA256")]),
    ),
    delivery_id: &[Join(
        "/",
        &[
            Json("/event"),
            Json("/data/envelopeId"),
            Json("/generatedDateTime"),
        ],
    )],
    event_type: &[Json("/event")],
    ordering_key: &[Json("/data/envelopeId")],
    version: &[Json("/generatedDateTime")],
    volatile: &["/retryCount"],
    retry_horizon: Duration::from_secs(15 * 86_400),
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "You can have several active signing keys in DocuSign. A request has one signature header for each key. \
             The header names end in a number, but that number does not identify the key. Events can be resent for 15 \
             days. hookgate detects a retry as a duplicate only if the JSON field `generatedDateTime` is unchanged. \
             DocuSign does not document whether retries change that field.",
    samples: &[
        Sample {
            event: "envelope-sent",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/docusign_envelope_sent.json"),
            object: "93be49ab-7Yk2Nn5",
        },
        Sample {
            event: "envelope-completed",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/docusign_envelope_completed.json"),
            object: "93be49ab-7Yk2Nn5",
        },
        Sample {
            event: "recipient-completed",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/docusign_recipient_completed.json"),
            object: "93be49ab-7Yk2Nn5",
        },
    ],
    ..super::BUILT_IN
};
