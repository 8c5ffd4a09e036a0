//! Forgejo signs with an HMAC-SHA256 of the JSON document. If the body is a form, the document is the decoded field
//! `payload`.
//! <https://forgejo.org/docs/latest/user/webhooks/>
//!
//! - If the webhook has no secret, the signature header is empty. hookgate treats that as a missing signature.
//! - By default, the sending server waits 5 seconds for a response. A redelivery from the web interface probably has a
//!   new id, but this is unverified.

use std::time::Duration;

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Part, Scheme, Signed};
use crate::{Coverage, IdNames, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "forgejo",
    title: "Forgejo",
    docs: "https://forgejo.org/docs/latest/user/webhooks/",
    scheme: Scheme::Signed(
        Signed::hex(Header("x-forgejo-signature")).signs(&[Part::Document("payload")]),
    ),
    form_payload: Some("payload"),
    methods: &["POST", "GET"],
    delivery_id: &[Header("x-forgejo-delivery")],
    id_names: IdNames::Event("https://forgejo.org/docs/latest/user/webhooks/"),
    event_type: &[Header("x-forgejo-event")],
    type_signs: super::gitea::PROVIDER.type_signs,
    ordering_key: super::gitea::PROVIDER.ordering_key,
    version: &[Json("/pull_request/updated_at"), Json("/issue/updated_at")],
    ack_deadline: Duration::from_secs(5),
    resends_automatically: false,
    redelivery_keeps_id: false,
    // <https://codeberg.org/forgejo/forgejo/src/branch/forgejo/services/webhook/deliver.go>
    reply: super::ANY_2XX,
    covers: Coverage {
        body: true,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Forgejo never retries automatically, and a manual redelivery may have a new id. It waits 5 seconds for a \
             response, unless the Forgejo server is configured differently.",
    samples: &[Sample {
        event: "issues",
        headers: &[
            ("content-type", "application/json"),
            ("x-forgejo-event", "issues"),
        ],
        body: r#"{"pull_request":{"updated_at":"{{now_rfc3339}}","id":"{{object}}"},"repository":{"id":"main"}}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
