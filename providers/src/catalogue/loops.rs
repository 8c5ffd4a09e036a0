//! Loops signs with Standard Webhooks.
//! <https://loops.so/docs/webhooks>

use crate::locate::Locate::Json;
use crate::{Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "loops",
    title: "Loops",
    docs: "https://loops.so/docs/webhooks",
    event_type: &[Json("/eventName")],
    ordering_key: &[Json("/contactIdentity/id")],
    version: &[Json("/eventTime")],
    quirks: "hookgate's support for this provider is based on a third-party implementation.",
    samples: &[Sample {
        event: "email.delivered",
        headers: &[("content-type", "application/json")],
        body: r#"{"eventTime":{{now}},"contactIdentity":{"id":"{{object}}"},"eventName":"email.delivered"}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::STANDARD_WEBHOOKS
};
