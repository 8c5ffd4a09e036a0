//! PagerDuty signs the body with HMAC-SHA256. The signature is hex-encoded. The signature header has one `v1` entry per
//! active secret.
//! <https://developer.pagerduty.com/docs/verifying-webhook-signatures>
//!
//! - `X-Webhook-Id` is the same for each attempt. Events of one incident come in order:
//!   <https://github.com/PagerDuty/developer-docs/blob/main/docs/webhooks/02-Behavior.md>
//! - In events about a note or a status update, `data.id` is not the incident's id. `data.incident.id` is used as their
//!   ordering key, so that they stay in order with the incident's other events.
//! - The sample request below is based on
//!   <https://github.com/PagerDuty/developer-docs/blob/main/docs/webhooks/01-Overview.md>

use std::time::Duration;

use crate::locate::Locate::{Header, Json, Pair};
use crate::scheme::{Encoding, Scheme, Signed};
use crate::{Coverage, IdNames, Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "pagerduty",
    title: "PagerDuty",
    docs: "https://developer.pagerduty.com/docs/verifying-webhook-signatures",
    scheme: Scheme::Signed(
        Signed::hex(Pair("x-pagerduty-signature", "v1"))
            .encoding(Encoding::HexAnyCase)
            .refuse_empty_body(),
    ),
    delivery_id: &[Header("x-webhook-id"), Json("/event/id")],
    id_names: IdNames::Event(
        "https://github.com/PagerDuty/developer-docs/blob/main/docs/webhooks/02-Behavior.md",
    ),
    event_type: &[Json("/event/event_type")],
    ordering_key: &[Json("/event/data/incident/id"), Json("/event/data/id")],
    version: &[Json("/event/occurred_at")],
    ack_deadline: Duration::from_secs(5),
    retry_period: Some(RetryPeriod::hours(
        48,
        "https://developer.pagerduty.com/docs/webhook-behavior",
    )),
    retry_horizon: Duration::from_secs(2 * 86_400),
    max_body: Some(256 * 1024),
    // <https://developer.pagerduty.com/docs/webhook-behavior>
    reply: super::ANY_2XX,
    covers: Coverage {
        body: true,
        id: false,
        event_type: true,
        time: false,
    },
    quirks: "PagerDuty does not retry after a 4xx response, and three such responses disable the webhook for a day. \
             The events of each incident arrive in order.",
    samples: &[Sample {
        event: "incident.triggered",
        headers: &[("content-type", "application/json")],
        body: include_str!("../samples/pagerduty_incident_triggered.json"),
        object: "PGR7YK2",
    }],
    ..super::BUILT_IN
};
