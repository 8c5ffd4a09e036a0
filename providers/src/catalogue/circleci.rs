//! CircleCI signs the body with HMAC-SHA256. The signature header can list several signature versions, and its `v1`
//! entry holds the hex-encoded signature.
//! <https://circleci.com/docs/guides/integration/outbound-webhooks/>
//!
//! - Requests may be duplicated, and `id` identifies duplicates. CircleCI does not document its retry schedule.

use crate::locate::Locate::{Json, Pair};
use crate::scheme::{Scheme, Signed};
use crate::{Coverage, IdNames, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "circleci",
    title: "CircleCI",
    docs: "https://circleci.com/docs/guides/integration/outbound-webhooks/",
    scheme: Scheme::Signed(Signed::hex(Pair("circleci-signature", "v1"))),
    delivery_id: &[Json("/id")],
    id_names: IdNames::Event("https://circleci.com/docs/guides/integration/outbound-webhooks/"),
    event_type: &[Json("/type")],
    ordering_key: &[Json("/workflow/id"), Json("/job/id")],
    version: &[Json("/happened_at")],
    // <https://circleci.com/docs/guides/integration/outbound-webhooks/>
    reply: super::ANY_2XX,
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "CircleCI retries after any response other than 2xx, but does not document for how long. The header \
             `circleci-signature` can list signatures of several versions. hookgate checks only version `v1` and \
             ignores the others.",
    samples: &[Sample {
        event: "workflow-completed",
        headers: &[("content-type", "application/json")],
        body: r#"{"happened_at":"{{now_rfc3339}}","workflow":{"id":"{{object}}"},"type":"workflow-completed","id":"{{id}}"}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
