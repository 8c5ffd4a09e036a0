//! Jira Cloud signs the body with HMAC-SHA256 if an administrator created the webhook with a secret. The signature is
//! in `X-Hub-Signature`.
//! <https://developer.atlassian.com/cloud/jira/platform/webhooks/>
//!
//! - `X-Atlassian-Webhook-Flow: Secondary` marks events caused by a bulk change or a deletion. Such events may come a
//!   quarter of an hour later: <https://mrrefactoring.github.io/jira.js/api/interfaces/webhooks.WebhookHeaders> (a
//!   third-party source)
//! - Jira Server sends comments without their issue. Their ordering key is the URL, with which the comment's URL
//!   begins. A third party's captures: <https://github.com/mattermost/mattermost-plugin-jira/tree/HEAD/server/testdata>

use std::time::Duration;

use crate::locate::Locate::{Before, Header, Json};
use crate::scheme::{Scheme, Signed};
use crate::{Coverage, IdNames, Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "jira",
    title: "Jira Cloud",
    docs: "https://developer.atlassian.com/cloud/jira/platform/webhooks/",
    scheme: Scheme::Signed(Signed::hex(Header("x-hub-signature")).prefix("sha256=")),
    delivery_id: &[Header("x-atlassian-webhook-identifier")],
    id_names: IdNames::Event("https://developer.atlassian.com/cloud/jira/platform/webhooks/"),
    event_type: &[Json("/webhookEvent")],
    ordering_key: &[
        Json("/issue/id"),
        Json("/project/id"),
        Before("/comment/", &Json("/comment/self")),
    ],
    version: &[Json("/timestamp")],
    retry_period: Some(RetryPeriod::minutes(
        25,
        "https://developer.atlassian.com/cloud/jira/platform/webhooks/",
    )),
    retry_horizon: Duration::from_secs(2 * 3_600),
    covers: Coverage {
        body: true,
        id: false,
        event_type: true,
        time: false,
    },
    quirks: "The delivery id is unique within one Jira site. Jira retries up to 5 times, 5 to 15 minutes apart. Use a \
             webhook that a Jira administrator created with a secret. Webhooks of Atlassian Connect apps and OAuth \
             apps carry a token instead of a signature, so they do not work with this provider.",
    samples: &[
        Sample {
            event: "jira:issue_created",
            headers: HEADERS,
            body: include_str!("../samples/jira_issue_created.json"),
            object: "10118",
        },
        Sample {
            event: "jira:issue_updated",
            headers: HEADERS,
            body: include_str!("../samples/jira_issue_updated.json"),
            object: "10118",
        },
        Sample {
            event: "comment_created",
            headers: HEADERS,
            body: include_str!("../samples/jira_comment_created.json"),
            object: "10118",
        },
    ],
    ..super::BUILT_IN
};

const HEADERS: &[(&str, &str)] = &[
    ("content-type", "application/json; charset=utf-8"),
    ("x-atlassian-webhook-identifier", "{{id}}"),
];
