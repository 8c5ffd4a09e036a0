//! Gitea signs with an HMAC-SHA256 of the JSON document. If the body is a form, the document is the decoded field
//! `payload`.
//! <https://docs.gitea.com/usage/webhooks>
//!
//! - If the webhook has no secret, the signature header is empty. hookgate treats that as a missing signature.
//! - Unlike GitHub, which signs the raw form, Gitea signs the JSON document inside the form.
//! - In a GET request, the JSON document is in the query parameter `payload`.
//! - By default, the sending server waits 5 seconds for a response. A redelivery from the web interface probably has a
//!   new id, but this is unverified.

use std::time::Duration;

use crate::locate::Locate::{Header, Join, Json};
use crate::scheme::{Part, Scheme, Signed};
use crate::{Coverage, IdNames, Provider, Sample, TypeSign};

pub(super) const PROVIDER: Provider = Provider {
    name: "gitea",
    title: "Gitea",
    docs: "https://docs.gitea.com/usage/webhooks",
    scheme: Scheme::Signed(
        Signed::hex(Header("x-gitea-signature")).signs(&[Part::Document("payload")]),
    ),
    form_payload: Some("payload"),
    methods: &["POST", "GET"],
    delivery_id: &[Header("x-gitea-delivery")],
    id_names: IdNames::Event("https://docs.gitea.com/usage/webhooks"),
    event_type: &[Header("x-gitea-event")],
    type_signs: &[
        TypeSign::member("/pull_request", &["pull_request", "issue"]),
        TypeSign::member("/issue", &["issue"]),
        TypeSign::member("/pusher", &["push"]),
        TypeSign::member("/release", &["release"]),
    ],
    ordering_key: &[
        Join("/", &[Json("/repository/id"), Json("/pull_request/id")]),
        Join("/", &[Json("/repository/id"), Json("/issue/id")]),
        Join("/", &[Json("/repository/id"), Json("/ref")]),
        Json("/repository/id"),
    ],
    version: &[Json("/pull_request/updated_at"), Json("/issue/updated_at")],
    ack_deadline: Duration::from_secs(5),
    resends_automatically: false,
    redelivery_keeps_id: false,
    // <https://github.com/go-gitea/gitea/blob/main/services/webhook/deliver.go>
    reply: super::ANY_2XX,
    covers: Coverage {
        body: true,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Gitea never retries automatically, and a manual redelivery may have a new id. It waits 5 seconds for a \
             response, unless the Gitea server is configured differently.",
    samples: &[Sample {
        event: "pull_request",
        headers: &[
            ("content-type", "application/json"),
            ("x-gitea-event", "pull_request"),
        ],
        body: r#"{"pull_request":{"updated_at":"{{now_rfc3339}}","id":"{{object}}"},"repository":{"id":"main"}}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
