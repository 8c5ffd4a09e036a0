//! Twilio SendGrid signs with ECDSA (P-256, SHA-256) over the timestamp and the body. The secret is the webhook's
//! public key.
//! <https://www.twilio.com/docs/sendgrid/for-developers/tracking-events/getting-started-event-webhook-security-features>
//!
//! - Anybody can derive a second valid ECDSA signature from a captured one, so the signature can't be used to detect
//!   duplicates.
//! - Inbound Parse posts a multipart form, and signs it only if the webhook has a security policy:
//!   <https://www.twilio.com/docs/sendgrid/for-developers/parsing-email/securing-your-parse-webhooks>
//! - Every webhook of an account has a key of its own.
//! - SendGrid retries for up to 24 hours:
//!   <https://www.twilio.com/docs/sendgrid/for-developers/tracking-events/getting-started-event-webhook>
//! - SendGrid says that `sg_event_id` identifies duplicates. Some users report duplicates with different ids, which
//!   hookgate handles as new events:
//!   <https://github.com/sendgrid/sendgrid-nodejs/issues/1435>

use std::time::Duration;

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Part, PublicKey, Scheme, Signed, Timestamp};
use crate::{Coverage, Events, IdNames, Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "sendgrid",
    title: "Twilio SendGrid",
    docs: "https://www.twilio.com/docs/sendgrid/for-developers/tracking-events/getting-started-event-webhook-security-features",
    scheme: Scheme::Signed(
        Signed::base64(Header("x-twilio-email-event-webhook-signature"))
            .public_key(PublicKey::EcdsaP256)
            .signs(&[Part::Timestamp, Part::Body])
            .timestamp(Timestamp::seconds(Header(
                "x-twilio-email-event-webhook-timestamp",
            ))),
    ),
    delivery_id: &[Json("/sg_event_id")],
    id_names: IdNames::Event(
        "https://www.twilio.com/docs/sendgrid/for-developers/tracking-events/event",
    ),
    event_type: &[Json("/event")],
    ordering_key: &[Json("/sg_message_id")],
    version: &[Json("/timestamp")],
    events: Events::Each(""),
    retry_period: Some(RetryPeriod::hours(
        24,
        "https://www.twilio.com/docs/sendgrid/for-developers/tracking-events/getting-started-event-webhook",
    )),
    retry_horizon: Duration::from_secs(86_400),
    // <https://docs.sendgrid.com/for-developers/tracking-events/troubleshooting>
    reply: super::ANY_2XX,
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: true,
    },
    quirks: "A request can contain many events. The body ends with a line break, which the signature also covers. \
             Inbound Parse (incoming email) posts a multipart form without an id or type. It signs only if the \
             webhook has a security policy; without one, use the provider `token`. SendGrid retries events for 24 hours. \
             Duplicates should have the same event id, but some users have received duplicates with different ids.",
    samples: &[
        Sample {
            event: "delivered",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/sendgrid_delivered.json"),
            object: "14c5d75ce93.dfd.64b469",
        },
        Sample {
            event: "bounce",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/sendgrid_bounce.json"),
            object: "14c5d75ce93.dfd.64b469",
        },
        Sample {
            event: "open",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/sendgrid_open.json"),
            object: "14c5d75ce93.dfd.64b469",
        },
        Sample {
            event: "click",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/sendgrid_click.json"),
            object: "14c5d75ce93.dfd.64b469",
        },
    ],
    ..super::BUILT_IN
};
