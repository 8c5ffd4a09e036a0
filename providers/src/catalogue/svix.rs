//! Svix signs with Standard Webhooks, using Svix's header names.
//! <https://docs.svix.com/receiving/verifying-payloads/how>
//!
//! - Header names can start with `svix-` or `webhook-`. hookgate reads only the headers that have the same prefix as
//!   the signature header.
//! - Each product that sends through Svix defines its own body. The sample and the JSON pointers below follow the
//!   layout that Standard Webhooks suggests.

use std::time::Duration;

use crate::locate::Locate::Json;
use crate::{Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "svix",
    title: "Svix",
    docs: "https://docs.svix.com/receiving/verifying-payloads/how",
    families: &["webhook-", "svix-"],
    event_type: &[Json("/type")],
    ordering_key: &[Json("/data/id")],
    version: &[Json("/timestamp")],
    retry_period: Some(RetryPeriod::hours(27, "https://docs.svix.com/retries")),
    retry_horizon: Duration::from_secs(2 * 86_400),
    // <https://docs.svix.com/receiving/introduction>
    reply: super::ANY_2XX,
    quirks: "Many products send their webhooks through Svix. Use this provider for any of them that has no built-in \
             provider of its own.",
    samples: &[Sample {
        event: "user.updated",
        headers: &[("content-type", "application/json")],
        body: r#"{"timestamp":"{{now_rfc3339}}","data":{"id":"{{object}}"},"type":"user.updated"}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::STANDARD_WEBHOOKS
};
