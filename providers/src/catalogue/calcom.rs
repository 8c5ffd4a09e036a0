//! Cal.com signs the body with HMAC-SHA256. The signature is hex-encoded.
//! <https://cal.com/docs/developing/guides/automation/webhooks>

use crate::locate::Locate::{Header, Join, Json};
use crate::scheme::{Scheme, Signed};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "calcom",
    title: "Cal.com",
    docs: "https://cal.com/docs/developing/guides/automation/webhooks",
    scheme: Scheme::Signed(Signed::hex(Header("x-cal-signature-256"))),
    delivery_id: &[Join(
        "/",
        &[
            Json("/triggerEvent"),
            Json("/payload/uid"),
            Json("/createdAt"),
        ],
    )],
    event_type: &[Json("/triggerEvent")],
    ordering_key: &[Json("/payload/uid")],
    version: &[Json("/createdAt")],
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "Set a secret in Cal.com. Without a secret, requests are unsigned and hookgate rejects them.",
    samples: &[Sample {
        event: "BOOKING_CREATED",
        headers: &[("content-type", "application/json")],
        body: r#"{"triggerEvent":"BOOKING_CREATED","createdAt":"{{now_zoneless}}.538Z","payload":{"type":"30min","title":"30min between Ada and Charles","startTime":"2026-12-04T09:00:00Z","endTime":"2026-12-04T09:30:00Z","organizer":{"name":"Ada","email":"ada@example.com","timeZone":"Europe/Berlin"},"uid":"{{object}}","iCalUID":"{{id}}@Cal.com","status":"ACCEPTED"}}"#,
        object: "bFJeNb2uX8ANpT3JL5EfXw",
    }],
    ..super::BUILT_IN
};
