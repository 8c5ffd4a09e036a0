//! Mailgun signs with an HMAC-SHA256 of a timestamp and a token. The timestamp, the token and the signature are all in
//! the body.
//! <https://documentation.mailgun.com/docs/mailgun/user-manual/webhooks/securing-webhooks>
//!
//! - The event itself is not signed: anyone who sees one request can send another event with that request's token until
//!   the timestamp expires. hookgate uses the token as the delivery id, so a second request with the same token counts
//!   as a duplicate or a conflict.
//! - A route posts an inbound mail as a form, which is multipart if the mail has attachments:
//!   <https://documentation.mailgun.com/docs/mailgun/user-manual/receive-forward-store/receive-http>
//! - Mailgun retries for up to eight hours and does not document whether a retry gets a new signature. Third parties
//!   report that the timestamp and token stay the same:
//!   <https://github.com/hookdeck/webhook-skills/blob/main/skills/mailgun-webhooks/references/verification.md>.
//!   hookgate therefore accepts timestamps for the whole retry period. A retry with a different token would count as a
//!   new event.

use std::time::Duration;

use crate::locate::Locate::{Form, Json};
use crate::scheme::{Part, Scheme, Signed, Timestamp};
use crate::{Coverage, IdNames, Provider, Sample};

/// The timestamp tolerance in seconds: eight hours, to cover Mailgun's last retry, plus five minutes.
const LAST_TRY_S: u32 = 8 * 3_600 + 300;
const JSON: Signed = Signed::hex(Json("/signature/signature"))
    .signs(&[Part::Timestamp, Part::At(Json("/signature/token"))])
    .timestamp(Timestamp::seconds(Json("/signature/timestamp")).within(LAST_TRY_S));
const FORM: Signed = Signed::hex(Form("signature"))
    .signs(&[Part::Timestamp, Part::At(Form("token"))])
    .timestamp(Timestamp::seconds(Form("timestamp")).within(LAST_TRY_S));

pub(super) const PROVIDER: Provider = Provider {
    name: "mailgun",
    title: "Mailgun",
    docs: "https://documentation.mailgun.com/docs/mailgun/user-manual/webhooks/securing-webhooks",
    scheme: Scheme::FirstCarried(&[Scheme::Signed(JSON), Scheme::Signed(FORM)]),
    delivery_id: &[Json("/signature/token"), Form("token")],
    id_names: IdNames::Event(
        "https://documentation.mailgun.com/docs/mailgun/user-manual/webhooks/securing-webhooks",
    ),
    event_type: &[Json("/event-data/event")],
    ordering_key: &[Json("/event-data/message/headers/message-id")],
    version: &[Json("/event-data/timestamp")],
    retry_horizon: Duration::from_secs(8 * 3_600),
    covers: Coverage {
        body: false,
        id: true,
        event_type: false,
        time: true,
    },
    quirks: "Mailgun signs only a timestamp and a token, which are both in the body. The event data is not signed. \
             Only a 200 response counts as success. A 406 response stops the retries. Events of the type `delivered` \
             are never retried. Other events are retried for up to 8 hours. Third parties report that a retry keeps \
             the original timestamp and token, so hookgate accepts timestamps up to 8 hours old. Inbound mail \
             comes as a form, which is multipart if the mail has attachments. It has no event type.",
    samples: &[
        Sample {
            event: "delivered",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/mailgun_delivered.json"),
            object: "20261130214036.1.7Yk2Nn5@mg.example.com",
        },
        Sample {
            event: "failed",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/mailgun_failed.json"),
            object: "20261130214036.1.7Yk2Nn5@mg.example.com",
        },
        Sample {
            event: "opened",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/mailgun_opened.json"),
            object: "20261130214036.1.7Yk2Nn5@mg.example.com",
        },
    ],
    ..super::BUILT_IN
};
