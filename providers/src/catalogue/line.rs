//! LINE signs the body with HMAC-SHA256. The signature is base64-encoded.
//! <https://developers.line.biz/en/docs/messaging-api/verify-webhook-signature/>
//!
//! - The response must arrive within two seconds, or the request counts as failed:
//!   <https://developers.line.biz/en/docs/messaging-api/check-webhook-error-statistics/>

use std::time::Duration;

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Scheme, Signed};
use crate::{Coverage, Events, IdNames, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "line",
    title: "LINE",
    docs: "https://developers.line.biz/en/docs/messaging-api/verify-webhook-signature/",
    scheme: Scheme::Signed(Signed::base64(Header("x-line-signature"))),
    delivery_id: &[Json("/webhookEventId")],
    id_names: IdNames::Event(
        "https://developers.line.biz/en/docs/messaging-api/receiving-messages/",
    ),
    event_type: &[Json("/type")],
    ordering_key: &[
        Json("/source/groupId"),
        Json("/source/roomId"),
        Json("/source/userId"),
    ],
    version: &[Json("/timestamp")],
    events: Events::Each("/events"),
    volatile: &["/deliveryContext/isRedelivery"],
    ack_deadline: Duration::from_secs(2),
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "The Verify button in LINE's console sends a request without events. LINE retries only if you turn on \
             redelivery in the console. Redelivered events can arrive out of order.",
    samples: &[
        Sample {
            event: "message",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/line_message.json"),
            object: "U4af4980629118",
        },
        Sample {
            event: "follow",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/line_follow.json"),
            object: "U4af4980629118",
        },
        Sample {
            event: "postback",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/line_postback.json"),
            object: "U4af4980629118",
        },
    ],
    ..super::BUILT_IN
};
