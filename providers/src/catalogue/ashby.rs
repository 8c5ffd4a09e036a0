//! Ashby signs the body with HMAC-SHA256. The signature is hex-encoded and has the prefix `sha256=`.
//! <https://developers.ashbyhq.com/docs/authenticating-webhooks>
//!
//! - `webhookActionId` is the same on each attempt: <https://developers.ashbyhq.com/docs/common-payload-data>
//! - One action can cause events of several types, and they share one `webhookActionId`. For example, a hire causes
//!   `candidateHire`, `candidateStageChange` and `applicationUpdate`. A known id with a different body is therefore a
//!   new event. This comes from a third party:
//!   <https://github.com/hookdeck/webhook-skills/blob/main/skills/ashby-webhooks/references/overview.md>. Ashby's page
//!   on the subject is <https://developers.ashbyhq.com/docs/related-webhooks>.

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Scheme, Signed};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "ashby",
    title: "Ashby",
    docs: "https://developers.ashbyhq.com/docs/authenticating-webhooks",
    scheme: Scheme::Signed(Signed::hex(Header("ashby-signature")).prefix("sha256=")),
    delivery_id: &[Json("/webhookActionId")],
    event_type: &[Json("/action")],
    ordering_key: &[Json("/data/application/id"), Json("/data/candidate/id")],
    version: &[Json("/data/application/updatedAt")],
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "hookgate's support for this provider is based on a third-party implementation. One action, such as a \
             hire, can cause events of several types with the same delivery id. hookgate handles each of these events.",
    samples: &[Sample {
        event: "applicationUpdate",
        headers: &[("content-type", "application/json")],
        body: r#"{"webhookActionId":"{{id}}","data":{"application":{"updatedAt":"{{now_rfc3339}}","id":"{{object}}"}},"action":"applicationUpdate"}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
