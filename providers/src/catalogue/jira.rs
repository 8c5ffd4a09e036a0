//! Jira Cloud signs with an HMAC-SHA256 of the body in `X-Hub-Signature`, for webhooks an administrator made with a
//! secret.
//! <https://developer.atlassian.com/cloud/jira/platform/webhooks/>
//!
//! - `X-Atlassian-Webhook-Flow: Secondary` marks events caused by a bulk change or a deletion. Such events may come a
//!   quarter of an hour later: <https://mrrefactoring.github.io/jira.js/api/interfaces/webhooks.WebhookHeaders>
//!   (second-hand)

use std::time::Duration;

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Scheme, Signed};
use crate::{Coverage, IdNames, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "jira",
    title: "Jira Cloud",
    docs: "https://developer.atlassian.com/cloud/jira/platform/webhooks/",
    scheme: Scheme::Signed(Signed::hex(Header("x-hub-signature")).prefix("sha256=")),
    delivery_id: &[Header("x-atlassian-webhook-identifier")],
    id_names: IdNames::Event("https://developer.atlassian.com/cloud/jira/platform/webhooks/"),
    event_type: &[Json("/webhookEvent")],
    ordering_key: &[Json("/issue/id"), Json("/project/id")],
    version: &[Json("/timestamp")],
    retry_horizon: Duration::from_secs(2 * 3_600),
    covers: Coverage { body: true, id: false, event_type: true, time: false },
    quirks: "The delivery id is unique within one Jira site. Jira retries up to 5 times, 5 to 15 minutes apart. This \
             provider does not support webhooks of Connect and OAuth apps, which carry a token instead of a signature.",
    samples: &[
        Sample {
            event: "jira:issue_created",
            headers: &[
                ("content-type", "application/json; charset=utf-8"),
                ("x-atlassian-webhook-identifier", "{{id}}"),
            ],
            body: include_str!("../samples/jira_issue_created.json"),
            object: "10118",
        },
        Sample {
            event: "jira:issue_updated",
            headers: &[
                ("content-type", "application/json; charset=utf-8"),
                ("x-atlassian-webhook-identifier", "{{id}}"),
            ],
            body: include_str!("../samples/jira_issue_updated.json"),
            object: "10118",
        },
        Sample {
            event: "comment_created",
            headers: &[
                ("content-type", "application/json; charset=utf-8"),
                ("x-atlassian-webhook-identifier", "{{id}}"),
            ],
            body: include_str!("../samples/jira_comment_created.json"),
            object: "10118",
        },
    ],
    ..Provider::DEFAULT
};
