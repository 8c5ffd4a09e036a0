//! Polar signs with Standard Webhooks.
//! <https://docs.polar.sh/integrate/webhooks/delivery>
//!
//! - Older secrets are keys as plain text, and newer ones are decoded as the specification says. Both kinds may start
//!   with `whsec_`, so hookgate tries both keys, as version 1.0 of Polar's SDK does:
//!   <https://pypi.org/project/polar-sdk/1.0.2/>

use std::time::Duration;

use crate::locate::Locate::Json;
use crate::scheme::standard_webhooks::SharedSecret;
use crate::scheme::{Scheme, StandardWebhooks};
use crate::{Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "polar",
    title: "Polar",
    docs: "https://docs.polar.sh/integrate/webhooks/delivery",
    scheme: Scheme::StandardWebhooks(StandardWebhooks::shared(SharedSecret::TextOrBase64)),
    event_type: &[Json("/type")],
    ordering_key: &[Json("/data/id")],
    version: &[Json("/timestamp")],
    ack_deadline: Duration::from_secs(10),
    // <https://docs.polar.sh/integrate/webhooks/delivery>
    reply: super::ANY_2XX,
    quirks: "Polar disables an endpoint after 10 failed deliveries in a row. While one event keeps failing, Polar \
             holds back later events. It makes up to 10 delivery attempts, all with the same delivery id.",
    samples: &[Sample {
        event: "order.paid",
        headers: &[("content-type", "application/json")],
        body: r#"{"timestamp":"{{now_rfc3339}}","data":{"id":"{{object}}"},"type":"order.paid"}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::STANDARD_WEBHOOKS
};
