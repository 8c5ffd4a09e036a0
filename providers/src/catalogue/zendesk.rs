//! Zendesk signs the timestamp (ISO 8601) and the body with HMAC-SHA256. The signature is base64-encoded.
//! <https://developer.zendesk.com/documentation/webhooks/verifying/>
//!
//! - An old documentation page puts the body before the timestamp in the signed content. hookgate refuses signatures
//!   that were computed in that order.
//! - The secret looks like base64, but it is used as plain text.
//! - `id` names the event only in the events that a webhook subscribes to. The body of a trigger is the user's
//!   template, and may be the same for different events. Every request has an invocation id, which is not signed, and
//!   Zendesk's API lists retries as attempts of one invocation:
//!   <https://developer.zendesk.com/documentation/webhooks/anatomy-of-a-webhook-request>
//!   <https://developer.zendesk.com/api-reference/webhooks/webhooks-api/webhooks/>

use std::time::Duration;

use crate::locate::Condition::Begins;
use crate::locate::Locate::{Header, If, Json, Occasion};
use crate::scheme::{Part, Scheme, Signed, Timestamp};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "zendesk",
    title: "Zendesk",
    docs: "https://developer.zendesk.com/documentation/webhooks/verifying/",
    scheme: Scheme::Signed(
        Signed::base64(Header("x-zendesk-webhook-signature"))
            .signs(&[Part::Timestamp, Part::Body])
            .timestamp(Timestamp::rfc3339(Header(
                "x-zendesk-webhook-signature-timestamp",
            ))),
    ),
    methods: &["POST", "PUT", "PATCH", "DELETE", "GET"],
    delivery_id: &[
        If(&Begins(Json("/type"), "zen:event-type:"), &Json("/id")),
        Occasion("x-zendesk-webhook-invocation-id", &[Json("/id")]),
        Json("/id"),
    ],
    event_type: &[Json("/type")],
    ordering_key: &[Json("/detail/id")],
    version: &[Json("/detail/updated_at")],
    ack_deadline: Duration::from_secs(12),
    retry_horizon: Duration::from_secs(3_600),
    covers: Coverage {
        body: true,
        id: false,
        event_type: true,
        time: true,
    },
    quirks: "If a Zendesk trigger sends the webhook, you define the body yourself. hookgate tells the events of a \
             trigger apart by the header `x-zendesk-webhook-invocation-id`, which is not signed. Two of them may have \
             the same body, so leave `replay_guard` at `flag`. Some requests have no body. Zendesk retries up to 3 \
             times after a 409 response, and up to 5 times after a timeout.",
    samples: &[
        Sample {
            event: "zen:event-type:ticket.created",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/zendesk_ticket_created.json"),
            object: "4118",
        },
        Sample {
            event: "zen:event-type:ticket.status_changed",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/zendesk_ticket_status_changed.json"),
            object: "4118",
        },
        Sample {
            event: "zen:event-type:user.created",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/zendesk_user_created.json"),
            object: "4118",
        },
    ],
    ..super::BUILT_IN
};
