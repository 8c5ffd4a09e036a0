//! Calendly signs with an HMAC-SHA256 of the timestamp and the body.
//! <https://developer.calendly.com/api-docs/webhook-signatures>
//!
//! - Events have no id, so retries are detected by the event type, the invitee and the creation time.

use std::time::Duration;

use crate::locate::Locate::{Join, Json, Pair};
use crate::scheme::{Part, Scheme, Signed, Timestamp};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "calendly",
    title: "Calendly",
    docs: "https://developer.calendly.com/api-docs/webhook-signatures",
    scheme: Scheme::Signed(
        Signed::hex(Pair("calendly-webhook-signature", "v1"))
            .signs(&[Part::Timestamp, Part::Lit("."), Part::Body])
            .timestamp(Timestamp::seconds(Pair("calendly-webhook-signature", "t")).within(180)),
    ),
    delivery_id: &[Join(
        "/",
        &[Json("/event"), Json("/payload/uri"), Json("/created_at")],
    )],
    event_type: &[Json("/event")],
    ordering_key: &[Json("/payload/uri")],
    version: &[Json("/payload/updated_at")],
    ack_deadline: Duration::from_secs(15),
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: true,
    },
    quirks: "If you use a personal token to create a webhook subscription in Calendly, also give a signing key. \
             Without that key, Calendly does not sign the subscription's requests.",
    samples: &[
        Sample {
            event: "invitee.created",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/calendly_invitee_created.json"),
            object: "https://api.calendly.com/scheduled_events/118/invitees/7Yk2Nn5",
        },
        Sample {
            event: "invitee.canceled",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/calendly_invitee_canceled.json"),
            object: "https://api.calendly.com/scheduled_events/118/invitees/7Yk2Nn5",
        },
    ],
    ..super::BUILT_IN
};
