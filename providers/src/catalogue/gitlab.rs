//! Since version 19.0, GitLab signs with Standard Webhooks if you set a "signing token". With the older "secret token",
//! it sends that token as plain text instead.
//! <https://docs.gitlab.com/user/project/integrations/webhooks/>
//!
//! - A request with `webhook-signature` is verified only by that signature, with no fallback to the secret token.
//! - `X-Gitlab-Event-UUID` is shared by different events if one webhook triggers another, so it cannot be the delivery
//!   id.
//! - With a custom webhook template, the body can have any format, so the JSON fields that this definition reads may be
//!   missing.

use crate::locate::Locate::{Family, Header, Join, Json};
use crate::scheme::{Scheme, StandardWebhooks, Token};
use crate::{Coverage, IdNames, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "gitlab",
    title: "GitLab",
    docs: "https://docs.gitlab.com/user/project/integrations/webhooks/",
    scheme: Scheme::FirstCarried(&[
        Scheme::StandardWebhooks(StandardWebhooks::DEFAULT),
        Scheme::Token(Token::at(Header("x-gitlab-token"))),
    ]),
    families: &["webhook-"],
    delivery_id: &[Family("id"), Header("idempotency-key")],
    id_names: IdNames::Event("https://docs.gitlab.com/user/project/integrations/webhooks/"),
    event_type: &[
        Join(
            ".",
            &[Json("/object_kind"), Json("/object_attributes/action")],
        ),
        Json("/object_kind"),
        Json("/event_name"),
    ],
    ordering_key: &[
        Join("/", &[Json("/project/id"), Json("/object_attributes/id")]),
        Join("/", &[Json("/project/id"), Json("/ref")]),
        Json("/project/id"),
        Json("/project_id"),
    ],
    version: &[Json("/object_attributes/updated_at")],
    resends_automatically: false,
    max_body: Some(25 * 1024 * 1024),
    // <https://docs.gitlab.com/user/project/integrations/webhooks/>
    reply: super::ANY_2XX,
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: true,
    },
    quirks: "GitLab disables a webhook temporarily after 4 failures in a row, and permanently after 40. A webhook in \
             GitLab can have a \"signing token\" (since version 19.0) and a \"secret token\". If you set only the \
             secret token, requests are not signed.",
    samples: &[
        Sample {
            event: "push",
            headers: &headers("Push Hook"),
            body: include_str!("../samples/gitlab_push.json"),
            object: "refs/heads/main",
        },
        Sample {
            event: "merge_request.open",
            headers: &headers("Merge Request Hook"),
            body: include_str!("../samples/gitlab_merge_request_open.json"),
            object: "9024117",
        },
        Sample {
            event: "issue.open",
            headers: &headers("Issue Hook"),
            body: include_str!("../samples/gitlab_issue_open.json"),
            object: "301",
        },
        Sample {
            event: "note",
            headers: &headers("Note Hook"),
            body: include_str!("../samples/gitlab_note.json"),
            object: "1244",
        },
        Sample {
            event: "pipeline",
            headers: &headers("Pipeline Hook"),
            body: include_str!("../samples/gitlab_pipeline.json"),
            object: "31",
        },
    ],
    ..super::BUILT_IN
};

const fn headers(event: &'static str) -> [(&'static str, &'static str); 3] {
    [
        ("content-type", "application/json"),
        ("x-gitlab-event", event),
        ("x-gitlab-instance", "https://gitlab.example.com"),
    ]
}
