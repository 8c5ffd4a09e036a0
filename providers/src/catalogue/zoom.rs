//! Zoom signs with an HMAC-SHA256 of the text `v0`, the timestamp and the body.
//! <https://developers.zoom.us/docs/api/webhooks/>
//!
//! - Events have no id, so hookgate builds one from the event type, the object and the time. Meetings are identified by
//!   `uuid` and calls by `call_id`. Other objects, such as users and channels, have only an `id`:
//!   <https://zoom.github.io/rivet-javascript/types/Users.UserUpdatedEvent.html>
//! - Retries: <https://developers.zoom.us/blog/webhook-delays>

use std::time::Duration;

use crate::handshake::{Answer, Handshake, Member, Proof, When};
use crate::locate::Locate::{Header, Join, Json};
use crate::scheme::{Encoding, Part, Scheme, Signed, Timestamp};
use crate::{Coverage, Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "zoom",
    title: "Zoom",
    docs: "https://developers.zoom.us/docs/api/webhooks/",
    scheme: Scheme::Signed(
        Signed::hex(Header("x-zm-signature"))
            .prefix("v0=")
            .signs(&[
                Part::Lit("v0:"),
                Part::Timestamp,
                Part::Lit(":"),
                Part::Body,
            ])
            .timestamp(Timestamp::seconds(Header("x-zm-request-timestamp"))),
    ),
    delivery_id: &[
        Join(
            "/",
            &[
                Json("/event"),
                Json("/payload/object/uuid"),
                Json("/event_ts"),
            ],
        ),
        Join(
            "/",
            &[
                Json("/event"),
                Json("/payload/object/call_id"),
                Json("/event_ts"),
            ],
        ),
        Join(
            "/",
            &[
                Json("/event"),
                Json("/payload/object/id"),
                Json("/event_ts"),
            ],
        ),
    ],
    event_type: &[Json("/event")],
    ordering_key: &[
        Json("/payload/object/uuid"),
        Json("/payload/object/call_id"),
        Json("/payload/object/id"),
        Json("/payload/account_id"),
    ],
    version: &[Json("/event_ts")],
    handshake: &[Handshake {
        when: &[When::Is(Json("/event"), "endpoint.url_validation")],
        proof: Proof::Signature,
        answer: Answer::Object(&[
            ("plainToken", Member::Echo(Json("/payload/plainToken"))),
            (
                "encryptedToken",
                Member::Mac("", Encoding::Hex, Json("/payload/plainToken")),
            ),
        ]),
    }],
    ack_deadline: Duration::from_secs(3),
    retry_period: Some(RetryPeriod::minutes(
        60,
        "https://developers.zoom.us/blog/webhook-delays",
    )),
    retry_horizon: Duration::from_secs(2 * 3_600),
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: true,
    },
    quirks: "Zoom checks the endpoint with a handshake every 72 hours. Only a 200 or 204 response within 3 seconds \
             counts as success. Zoom retries after 5, 20 and 60 minutes.",
    samples: &[
        Sample {
            event: "meeting.started",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/zoom_meeting_started.json"),
            object: "4444AAAiAAAAAiAiAiiAii==",
        },
        Sample {
            event: "meeting.ended",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/zoom_meeting_ended.json"),
            object: "4444AAAiAAAAAiAiAiiAii==",
        },
        Sample {
            event: "recording.completed",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/zoom_recording_completed.json"),
            object: "4444AAAiAAAAAiAiAiiAii==",
        },
    ],
    ..super::BUILT_IN
};
