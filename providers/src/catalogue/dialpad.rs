//! Dialpad. The body is a JSON Web Token (HS256), and the token's claims are the event.
//! <https://developers.dialpad.com/docs/event-subscriptions>
//!
//! - If the webhook has no secret, Dialpad sends plain JSON, which hookgate refuses.
//! - SMS events are retried ten times in four hours, and call events three times within seconds:
//!   <https://developers.dialpad.com/docs/webhook-delivery-failures>

use std::time::Duration;

use crate::locate::Locate::{Join, Json};
use crate::scheme::jwt::TokenPlace;
use crate::scheme::{Jwt, Scheme};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "dialpad",
    title: "Dialpad",
    docs: "https://developers.dialpad.com/docs/event-subscriptions",
    scheme: Scheme::Jwt(Jwt::hs256(TokenPlace::Body)),
    delivery_id: &[Join(
        "/",
        &[Json("/call_id"), Json("/state"), Json("/event_timestamp")],
    )],
    event_type: &[Json("/state")],
    ordering_key: &[Json("/call_id")],
    version: &[Json("/event_timestamp")],
    ack_deadline: Duration::from_secs(5),
    retry_horizon: Duration::from_secs(5 * 3_600),
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "Dialpad never retries after a 4xx response, not even after 429. Retries may arrive out of order.",
    samples: &[Sample {
        event: "hangup",
        headers: &[("content-type", "application/jwt")],
        body: "header.claims.signature",
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
