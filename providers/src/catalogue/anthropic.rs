//! Anthropic signs with Standard Webhooks.
//! <https://platform.claude.com/docs/>

use crate::locate::Locate::{Family, Json};
use crate::{Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "anthropic",
    title: "Anthropic",
    docs: "https://platform.claude.com/docs/",
    delivery_id: &[Json("/id"), Family("id")],
    event_type: &[Json("/data/type")],
    ordering_key: &[Json("/data/id")],
    version: &[Json("/created_at")],
    quirks: "The body contains few details, so fetch the object that an event is about from Anthropic's API. The \
             top-level JSON field `type` is always \"event\", so hookgate reads the event type from `data.type`.",
    samples: &[Sample {
        event: "session.status_idled",
        headers: &[("content-type", "application/json")],
        body: r#"{"created_at":"{{now_rfc3339}}","data":{"id":"{{object}}","type":"session.status_idled"},"id":"{{id}}"}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::STANDARD_WEBHOOKS
};
