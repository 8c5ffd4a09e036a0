//! Linear signs the body with HMAC-SHA256. The signature is hex-encoded. The body contains the timestamp.
//! <https://linear.app/developers/webhooks>
//!
//! - Linear retries unless it gets a 200 response within five seconds:
//!   <https://developers.linear.app/docs/graphql/webhooks>
//! - The header `Linear-Timestamp` is not signed, so hookgate checks only the body's `webhookTimestamp`.

use std::time::Duration;

use crate::locate::Locate::{Header, Join, Json};
use crate::scheme::{Scheme, Signed, Timestamp};
use crate::{Coverage, IdNames, Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "linear",
    title: "Linear",
    docs: "https://linear.app/developers/webhooks",
    scheme: Scheme::Signed(
        Signed::hex(Header("linear-signature"))
            .timestamp(Timestamp::milliseconds(Json("/webhookTimestamp")).within(60)),
    ),
    delivery_id: &[Header("linear-delivery")],
    id_names: IdNames::Event("https://linear.app/developers/webhooks"),
    volatile: &["/webhookTimestamp"],
    event_type: &[Join(".", &[Json("/type"), Json("/action")]), Json("/type")],
    ordering_key: &[
        Json("/data/id"),
        Json("/agentSession/id"),
        Json("/notification/issueId"),
        Json("/issueData/id"),
    ],
    version: &[Json("/data/updatedAt")],
    ack_deadline: Duration::from_secs(5),
    retry_period: Some(RetryPeriod::hours(
        7,
        "https://linear.app/developers/webhooks",
    )),
    covers: Coverage {
        body: true,
        id: false,
        event_type: true,
        time: true,
    },
    quirks: "hookgate rejects requests that are more than a minute old, so keep your server's clock accurate. Linear \
             retries three times: after a minute, an hour and six hours. Each retry has a new timestamp, so hookgate \
             does not reject it as too old.",
    samples: &[
        Sample {
            event: "Issue.create",
            headers: &headers("Issue"),
            body: include_str!("../samples/linear_issue_create.json"),
            object: "2174add1-f7c8-44e3",
        },
        Sample {
            event: "Issue.update",
            headers: &headers("Issue"),
            body: include_str!("../samples/linear_issue_update.json"),
            object: "2174add1-f7c8-44e3",
        },
        Sample {
            event: "Comment.create",
            headers: &headers("Comment"),
            body: include_str!("../samples/linear_comment_create.json"),
            object: "9f1c-7yk2nn5",
        },
    ],
    ..super::BUILT_IN
};

const fn headers(event: &'static str) -> [(&'static str, &'static str); 3] {
    [
        ("content-type", "application/json; charset=utf-8"),
        ("linear-event", event),
        ("user-agent", "Linear-Webhook"),
    ]
}
