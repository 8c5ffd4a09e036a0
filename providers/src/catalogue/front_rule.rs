//! Front (rule webhooks) signs the body with HMAC-SHA1. The signature is base64-encoded. The key is the API secret.
//! <https://dev.frontapp.com/docs/rule-webhooks>

use std::time::Duration;

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Hash, Scheme, Signed};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "front-rule",
    title: "Front (rule webhooks)",
    docs: "https://dev.frontapp.com/docs/rule-webhooks",
    scheme: Scheme::Signed(Signed::base64(Header("x-front-signature")).hash(Hash::Sha1)),
    delivery_id: &[Json("/id")],
    event_type: &[Json("/type")],
    ordering_key: &[Json("/conversation/id")],
    version: &[Json("/emitted_at")],
    ack_deadline: Duration::from_secs(5),
    resends_automatically: false,
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "Front has application webhooks and rule webhooks. This provider is for rule webhooks, which Front never \
             retries.",
    samples: &[Sample {
        event: "inbound",
        headers: &[("content-type", "application/json")],
        body: r#"{"emitted_at":"{{now}}.5","conversation":{"id":"{{object}}"},"type":"inbound","id":"{{id}}"}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
