//! Bitbucket Cloud signs the body with HMAC-SHA256. The signature is in `X-Hub-Signature`. (GitHub uses the same header
//! name, but for SHA-1.)
//! <https://support.atlassian.com/bitbucket-cloud/docs/manage-webhooks/>
//!
//! - Atlassian does not document whether a retry keeps `X-Request-UUID`, so that header is not used as the id.
//!   Duplicate pull request events are detected by the event name and the time of the pull request's last change. A
//!   push event has no such time and gets no id, so a retried push is handled again.

use std::time::Duration;

use crate::locate::Locate::{Header, Join, Json};
use crate::scheme::{Scheme, Signed};
use crate::{Coverage, Provider, Sample, TypeSign};

pub(super) const PROVIDER: Provider = Provider {
    name: "bitbucket-cloud",
    title: "Bitbucket Cloud",
    docs: "https://support.atlassian.com/bitbucket-cloud/docs/manage-webhooks/",
    scheme: Scheme::Signed(Signed::hex(Header("x-hub-signature")).prefix("sha256=")),
    delivery_id: &[Join(
        "/",
        &[
            Header("x-event-key"),
            Json("/repository/uuid"),
            Json("/pullrequest/id"),
            Json("/pullrequest/updated_on"),
        ],
    )],
    event_type: &[Header("x-event-key")],
    type_signs: &[
        TypeSign::member("/pullrequest", &["pullrequest:"]),
        TypeSign::member("/push", &["repo:push"]),
        TypeSign::member("/issue", &["issue:"]),
    ],
    ordering_key: &[
        Join("/", &[Json("/repository/uuid"), Json("/pullrequest/id")]),
        Json("/repository/uuid"),
    ],
    version: &[Json("/pullrequest/updated_on")],
    retry_horizon: Duration::from_secs(3_600),
    max_body: Some(256 * 1024),
    covers: Coverage {
        body: true,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Bitbucket retries at most twice, and only after a 5xx response. If a payload is larger than 256 KB, \
             Bitbucket might not send it. Bitbucket documents no id that stays the same across retries. hookgate \
             builds an id for pull request events, but cannot build one for push events. A retried push event is \
             therefore handled again.",
    samples: &[
        Sample {
            event: "repo:push",
            headers: &headers("repo:push"),
            body: include_str!("../samples/bitbucket_cloud_repo_push.json"),
            object: "{7c1d0e9a-118}",
        },
        Sample {
            event: "pullrequest:created",
            headers: &headers("pullrequest:created"),
            body: include_str!("../samples/bitbucket_cloud_pullrequest_created.json"),
            object: "118",
        },
        Sample {
            event: "pullrequest:fulfilled",
            headers: &headers("pullrequest:fulfilled"),
            body: include_str!("../samples/bitbucket_cloud_pullrequest_fulfilled.json"),
            object: "118",
        },
    ],
    ..super::BUILT_IN
};

const fn headers(event: &'static str) -> [(&'static str, &'static str); 4] {
    [
        ("content-type", "application/json"),
        ("user-agent", "Bitbucket-Webhooks/2.0"),
        ("x-event-key", event),
        ("x-attempt-number", "1"),
    ]
}
