//! Bitbucket Data Center signs the body with HMAC-SHA256. The signature is in `X-Hub-Signature`.
//! <https://confluence.atlassian.com/bitbucketserver/manage-webhooks-938025878.html>
//!
//! - `X-Request-Id` is new for each request, so it cannot be the delivery id.
//! - The event type is in both the body and the header `X-Event-Key`. hookgate reads it from the body, because only the
//!   body is signed:
//!   <https://confluence.atlassian.com/bitbucketserver0816/event-payload-1333334207.html>
//! - In pull request events, the repository appears only inside the pull request object. Comments and approvals do not
//!   change the pull request's `updatedDate`, so the event's `date` is used as the version.
//! - The connection test (`diagnostics:ping`) contains no event. Third parties report that it may be unsigned, so
//!   hookgate responds to it with or without a signature.
//! - The documentation mentions no retries. By default, Bitbucket skips events while 250 requests are in flight.

use crate::handshake::{Answer, Handshake, Proof, When};
use crate::locate::Locate::{Header, Join, Json};
use crate::scheme::{Scheme, Signed};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "bitbucket-server",
    title: "Bitbucket Data Center",
    docs: "https://confluence.atlassian.com/bitbucketserver/manage-webhooks-938025878.html",
    scheme: Scheme::Signed(Signed::hex(Header("x-hub-signature")).prefix("sha256=")),
    event_type: &[Json("/eventKey")],
    ordering_key: &[
        Join(
            "/",
            &[
                Json("/pullRequest/toRef/repository/id"),
                Json("/pullRequest/id"),
            ],
        ),
        Json("/repository/id"),
        Json("/new/id"),
    ],
    version: &[Json("/date")],
    handshake: &[
        Handshake {
            when: &[
                When::Is(Header("x-event-key"), "diagnostics:ping"),
                When::Present(Json("/test")),
                When::Absent(Header("x-hub-signature")),
            ],
            proof: Proof::Nothing,
            answer: Answer::Empty,
        },
        Handshake {
            when: &[
                When::Is(Header("x-event-key"), "diagnostics:ping"),
                When::Present(Json("/test")),
            ],
            proof: Proof::Signature,
            answer: Answer::Empty,
        },
    ],
    resends_automatically: false,
    covers: Coverage {
        body: true,
        id: false,
        event_type: true,
        time: false,
    },
    quirks: "After 5 failures in a row, Bitbucket temporarily skips the webhook and sends it no events. This lasts \
             between 10 seconds and 10 hours.",
    samples: &[
        Sample {
            event: "pr:opened",
            headers: &[
                ("content-type", "application/json; charset=utf-8"),
                ("x-event-key", "pr:opened"),
            ],
            body: include_str!("../samples/bitbucket_server_pr_opened.json"),
            object: "118",
        },
        Sample {
            event: "repo:refs_changed",
            headers: &[
                ("content-type", "application/json; charset=utf-8"),
                ("x-event-key", "repo:refs_changed"),
            ],
            body: include_str!("../samples/bitbucket_server_repo_refs_changed.json"),
            object: "84",
        },
    ],
    ..super::BUILT_IN
};
