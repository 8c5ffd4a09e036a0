//! Linq signs with Standard Webhooks.
//! <https://apidocs.linqapp.com/>
//!
//! - The signature scheme and the field names are based on third-party implementations.

use crate::locate::Locate::Json;
use crate::{Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "linq",
    title: "Linq",
    docs: "https://apidocs.linqapp.com/",
    event_type: &[Json("/event_type")],
    ordering_key: &[Json("/data/chat/id"), Json("/data/chat_id")],
    version: &[Json("/created_at")],
    quirks: "hookgate's support for this provider is based on third-party implementations. Send a test event to \
             confirm that it works.",
    samples: &[Sample {
        event: "message.received",
        headers: &[("content-type", "application/json")],
        body: r#"{"event_type":"message.received","event_id":"ev-118","created_at":"{{now_rfc3339}}","data":{"id":"m-1","chat":{"id":"{{object}}"},"parts":[{"type":"text","value":"hello"}]}}"#,
        object: "chat_7Yk2Nn5",
    }],
    ..super::STANDARD_WEBHOOKS
};
