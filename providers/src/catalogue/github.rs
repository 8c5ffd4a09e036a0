//! GitHub signs with an HMAC-SHA256 of the raw body, which is JSON or a form. In a form, the JSON is in the field
//! `payload`, but the signature covers the whole form.
//! <https://docs.github.com/en/webhooks/using-webhooks/validating-webhook-deliveries>
//!
//! - The older `x-hub-signature` (SHA-1) is ignored, so that an attacker cannot make hookgate use the weaker hash.
//! - Only the body is signed, so an attacker with one captured request can give it another id or event name.
//! - GitHub does not retry automatically. A user can request a redelivery within three days. A redelivery has the same
//!   id:
//!   <https://docs.github.com/en/webhooks/testing-and-troubleshooting-webhooks/redelivering-webhooks>
//! - GitHub Enterprise Server waits 30 seconds for an answer and allows redeliveries for seven days.
//! - The ordering key is the repository plus one object, such as a pull request, or the Git ref of a push. If an event
//!   contains several objects, the one listed first in `ordering_key` below is used. An object can have different ids
//!   in different events, and then also gets different keys.

use crate::handshake::{Answer, Handshake, Proof, When};
use crate::locate::Locate::{Header, Join, Json, Lit};
use crate::scheme::{Scheme, Signed};
use crate::{Coverage, IdNames, Locate, Provider, Sample, TypeSign};

pub(super) const PROVIDER: Provider = Provider {
    name: "github",
    title: "GitHub",
    docs: "https://docs.github.com/en/webhooks/using-webhooks/validating-webhook-deliveries",
    scheme: Scheme::Signed(
        Signed::hex(Header("x-hub-signature-256"))
            .prefix("sha256=")
            .refuse_empty_body(),
    ),
    form_payload: Some("payload"),
    delivery_id: &[Header("x-github-delivery")],
    id_names: IdNames::Event(
        "https://docs.github.com/en/webhooks/using-webhooks/best-practices-for-using-webhooks",
    ),
    event_type: &[
        Join(".", &[Header("x-github-event"), Json("/action")]),
        Header("x-github-event"),
    ],
    type_signs: &[
        TypeSign::member("/pull_request", &["pull_request"]),
        TypeSign::member("/issue", &["issue"]),
        TypeSign::member("/release", &["release"]),
        TypeSign::member("/pusher", &["push"]),
        TypeSign::member("/discussion", &["discussion"]),
    ],
    ordering_key: &[
        Join(
            "/",
            &[REPOSITORY, Lit("pull_request"), Json("/pull_request/id")],
        ),
        Join("/", &[REPOSITORY, Lit("issue"), Json("/issue/id")]),
        Join(
            "/",
            &[REPOSITORY, Lit("discussion"), Json("/discussion/id")],
        ),
        Join(
            "/",
            &[REPOSITORY, Lit("workflow_run"), Json("/workflow_run/id")],
        ),
        Join(
            "/",
            &[
                REPOSITORY,
                Lit("workflow_run"),
                Json("/workflow_job/run_id"),
            ],
        ),
        Join(
            "/",
            &[
                REPOSITORY,
                Lit("check_suite"),
                Json("/check_run/check_suite/id"),
            ],
        ),
        Join(
            "/",
            &[REPOSITORY, Lit("check_suite"), Json("/check_suite/id")],
        ),
        Join(
            "/",
            &[REPOSITORY, Lit("deployment"), Json("/deployment/id")],
        ),
        Join("/", &[REPOSITORY, Lit("release"), Json("/release/id")]),
        Join("/", &[REPOSITORY, Lit("ref"), Json("/ref")]),
        REPOSITORY,
        Join("/", &[Lit("installation"), Json("/installation/id")]),
        Join("/", &[Lit("organization"), Json("/organization/id")]),
    ],
    version: &[
        Json("/pull_request/updated_at"),
        Json("/issue/updated_at"),
        Json("/discussion/updated_at"),
        Json("/workflow_run/updated_at"),
        Json("/check_suite/updated_at"),
    ],
    // GitHub sends a `ping` event when a webhook is created, to check that the endpoint responds.
    handshake: &[Handshake {
        when: &[When::Is(Header("x-github-event"), "ping")],
        proof: Proof::Signature,
        answer: Answer::Empty,
    }],
    resends_automatically: false,
    max_body: Some(25 * 1024 * 1024),
    // <https://docs.github.com/en/webhooks/using-webhooks/best-practices-for-using-webhooks>
    reply: super::ANY_2XX,
    covers: Coverage {
        body: true,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "GitHub never retries automatically. You can redeliver an event within 3 days, from the webhook's page on \
             GitHub or through GitHub's REST API. Events over 25 MB are not sent at all. The time of sending is not \
             signed. So if an attacker sends a captured request again, hookgate can detect that only by the delivery \
             id.",
    samples: &[
        Sample {
            event: "issues.opened",
            headers: &headers("issues"),
            body: include_str!("../samples/github_issues_opened.json"),
            object: "2417001",
        },
        Sample {
            event: "push",
            headers: &headers("push"),
            body: include_str!("../samples/github_push.json"),
            object: "main",
        },
        Sample {
            event: "pull_request.synchronize",
            headers: &headers("pull_request"),
            body: include_str!("../samples/github_pull_request_synchronize.json"),
            object: "1893344",
        },
        Sample {
            event: "pull_request.opened",
            headers: &headers("pull_request"),
            body: include_str!("../samples/github_pull_request_opened.json"),
            object: "1893345",
        },
        Sample {
            event: "issue_comment.created",
            headers: &headers("issue_comment"),
            body: include_str!("../samples/github_issue_comment_created.json"),
            object: "2417001",
        },
        Sample {
            event: "workflow_run.completed",
            headers: &headers("workflow_run"),
            body: include_str!("../samples/github_workflow_run_completed.json"),
            object: "7003318",
        },
        Sample {
            event: "release.published",
            headers: &headers("release"),
            body: include_str!("../samples/github_release_published.json"),
            object: "118027",
        },
        Sample {
            event: "pull_request.closed",
            headers: &headers("pull_request"),
            body: include_str!("../samples/github_pull_request_closed.json"),
            object: "1893345",
        },
        Sample {
            event: "pull_request_review.submitted",
            headers: &headers("pull_request_review"),
            body: include_str!("../samples/github_pull_request_review_submitted.json"),
            object: "1893345",
        },
        Sample {
            event: "issues.closed",
            headers: &headers("issues"),
            body: include_str!("../samples/github_issues_closed.json"),
            object: "2417001",
        },
        Sample {
            event: "installation.created",
            headers: &headers("installation"),
            body: include_str!("../samples/github_installation_created.json"),
            object: "5501118",
        },
    ],
    ..super::BUILT_IN
};

const REPOSITORY: Locate = Json("/repository/id");

const fn headers(event: &'static str) -> [(&'static str, &'static str); 3] {
    [
        ("x-github-event", event),
        ("content-type", "application/json"),
        ("user-agent", "GitHub-Hookshot/044aadd"),
    ]
}
