//! OpenAI signs with Standard Webhooks.
//! <https://platform.openai.com/docs/guides/webhooks>

use crate::locate::Locate::Json;
use crate::scheme::standard_webhooks::SharedSecret;
use crate::scheme::{Scheme, StandardWebhooks};
use crate::{Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "openai",
    title: "OpenAI",
    docs: "https://platform.openai.com/docs/guides/webhooks",
    scheme: Scheme::StandardWebhooks(StandardWebhooks::shared(SharedSecret::Base64IfPrefixed)),
    event_type: &[Json("/type")],
    ordering_key: &[Json("/data/id")],
    version: &[Json("/created_at")],
    // <https://platform.openai.com/docs/guides/webhooks>
    reply: super::ANY_2XX,
    retry_period: Some(RetryPeriod::hours(
        72,
        "https://platform.openai.com/docs/guides/webhooks",
    )),
    quirks: "If the secret starts with `whsec_`, hookgate decodes it from base64. Otherwise, hookgate uses it as plain \
             text. OpenAI retries for up to 72 hours.",
    samples: &[Sample {
        event: "response.completed",
        headers: &[("content-type", "application/json")],
        body: r#"{"created_at":{{now}},"data":{"id":"{{object}}"},"type":"response.completed"}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::STANDARD_WEBHOOKS
};
