//! Fathom signs with Standard Webhooks.
//! <https://developers.fathom.ai/webhooks>
//!
//! - The only event is a finished recording. The body has no event type, so hookgate uses a fixed one.

use crate::locate::Locate::{IfPresent, Json};
use crate::{Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "fathom",
    title: "Fathom",
    docs: "https://developers.fathom.ai/webhooks",
    event_type: &[IfPresent("/recording_id", "new-meeting-content-ready")],
    ordering_key: &[Json("/recording_id")],
    version: &[Json("/created_at")],
    quirks: "Fathom sends an event when the recording of a meeting is finished. The body describes the meeting and can \
             be large. Depending on the webhook's settings in Fathom, it also contains a transcript, a summary and \
             action items.",
    samples: &[Sample {
        event: "new-meeting-content-ready",
        headers: &[("content-type", "application/json")],
        body: r#"{"recording_id":{{object}},"title":"Weekly review","meeting_title":"Weekly review","url":"https://fathom.video/calls/118","created_at":"{{now_rfc3339}}","default_summary":{"template_name":"general","markdown_formatted":"Two decisions."},"action_items":[]}"#,
        object: "123456789",
    }],
    ..super::STANDARD_WEBHOOKS
};
