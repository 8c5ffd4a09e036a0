//! Replicate signs with Standard Webhooks.
//! <https://replicate.com/docs/topics/webhooks/verify-webhook>

use std::time::Duration;

use crate::locate::Locate::Json;
use crate::{Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "replicate",
    title: "Replicate",
    docs: "https://replicate.com/docs/topics/webhooks/verify-webhook",
    event_type: &[Json("/status")],
    ordering_key: &[Json("/id")],
    version: &[Json("/completed_at")],
    retry_horizon: Duration::from_secs(10 * 60),
    quirks: "The body describes a prediction, which is one run of a model. The prediction's status is used as the \
             event type. Replicate retries only the last webhook of a prediction, for about a minute.",
    samples: &[Sample {
        event: "succeeded",
        headers: &[("content-type", "application/json")],
        body: r#"{"completed_at":"{{now_rfc3339}}","id":"{{object}}","status":"succeeded"}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::STANDARD_WEBHOOKS
};
