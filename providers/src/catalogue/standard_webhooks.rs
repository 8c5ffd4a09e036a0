//! Any sender that follows Standard Webhooks. The id, the timestamp and the signature are in `webhook-…` headers.
//! <https://www.standardwebhooks.com>
//!
//! - A secret is either a shared key in base64 (`whsec_…`) or an Ed25519 public key (`whpk_…`). The prefix `whsec_` is
//!   optional.
//! - The signature header may list several signatures, of several versions; one that matches is enough.
//! - A retry has the same id, but a new timestamp.

use std::time::Duration;

use crate::locate::Locate::Json;
use crate::{Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "standard-webhooks",
    title: "Standard Webhooks",
    docs: "https://github.com/standard-webhooks/standard-webhooks/blob/main/spec/standard-webhooks.md",
    event_type: &[Json("/type")],
    ordering_key: &[Json("/data/id")],
    version: &[Json("/timestamp")],
    // The retry schedule that the specification suggests ends about three days after the event.
    retry_horizon: Duration::from_secs(4 * 86_400),
    // <https://github.com/standard-webhooks/standard-webhooks/blob/main/spec/standard-webhooks.md>
    reply: super::ANY_2XX,
    quirks: "A shared secret (`whsec_…`) is base64-encoded, and hookgate decodes it. Stripe's secrets also start with \
             `whsec_`, but Stripe uses a different scheme that does not decode them. For Stripe, use the provider \
             `stripe`. A 410 response makes the sender disable the endpoint.",
    samples: &[
        Sample {
            event: "user.updated",
            headers: HEADERS,
            body: include_str!("../samples/standard_webhooks_user_updated.json"),
            object: "usr_7Yk2Nn5",
        },
        Sample {
            event: "order.completed",
            headers: HEADERS,
            body: include_str!("../samples/standard_webhooks_order_completed.json"),
            object: "ord_3Qp8Lm1",
        },
    ],
    ..super::STANDARD_WEBHOOKS
};

const HEADERS: &[(&str, &str)] = &[("content-type", "application/json")];
