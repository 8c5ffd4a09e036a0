//! Slack sends three kinds of request. The Events API sends JSON, interactions send a form whose field `payload` is
//! JSON, and slash commands send a plain form.
//! <https://docs.slack.dev/authentication/verifying-requests-from-slack>
//!
//! - The signing secret looks like hex, but it is used as plain text.
//! - A `url_verification` request is signed like an event. hookgate responds with the request's `challenge` value:
//!   <https://docs.slack.dev/reference/events/url_verification>
//! - A request with `ssl_check=1` is unsigned and gets a 200 response. hookgate ignores the rest of such a request, so
//!   an attacker cannot use it to send an unsigned event.
//! - `x-slack-retry-num` counts attempts and is not an id; `event_id` identifies the event:
//!   <https://docs.slack.dev/apis/events-api/>
//! - Slack retries immediately, after one minute and after five minutes. If the app uses Delayed Events, Slack then
//!   retries hourly for 24 hours.
//! - `app_rate_limited` comes once for each minute in which a workspace had too many events. It has no `event_id`, so
//!   hookgate builds an id from the minute and the workspace.
//! - Interactions and commands are not retried. Their `trigger_id` is unique, so it is used as the delivery id.

use std::time::Duration;

use crate::handshake::{Answer, Handshake, Proof, When};
use crate::locate::Locate::{Form, Header, Join, Json};
use crate::scheme::{Part, Scheme, Signed, Timestamp};
use crate::{Acknowledgement, Coverage, IdNames, Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "slack",
    title: "Slack",
    docs: "https://docs.slack.dev/authentication/verifying-requests-from-slack",
    scheme: Scheme::Signed(
        Signed::hex(Header("x-slack-signature"))
            .prefix("v0=")
            .signs(&[
                Part::Lit("v0:"),
                Part::Timestamp,
                Part::Lit(":"),
                Part::Body,
            ])
            .timestamp(Timestamp::seconds(Header("x-slack-request-timestamp"))),
    ),
    form_payload: Some("payload"),
    delivery_id: &[
        Json("/event_id"),
        Json("/trigger_id"),
        Form("trigger_id"),
        Join(
            "/",
            &[
                Json("/type"),
                Json("/team_id"),
                Json("/minute_rate_limited"),
            ],
        ),
    ],
    id_names: IdNames::Event("https://docs.slack.dev/apis/events-api/"),
    event_type: &[Json("/event/type"), Json("/type"), Form("command")],
    ordering_key: &[
        Join("/", &[Json("/team_id"), Json("/event/channel")]),
        Join("/", &[Json("/team_id"), Json("/event/item/channel")]),
        Join("/", &[Json("/team_id"), Json("/event/channel/id")]),
        Join("/", &[Json("/team/id"), Json("/channel/id")]),
        Join("/", &[Form("team_id"), Form("channel_id")]),
        Json("/team_id"),
        Json("/team/id"),
    ],
    version: &[Json("/event/event_ts"), Json("/action_ts")],
    handshake: &[
        Handshake {
            when: &[When::Is(Form("ssl_check"), "1")],
            proof: Proof::Nothing,
            answer: Answer::Empty,
        },
        Handshake {
            when: &[When::Is(Json("/type"), "url_verification")],
            proof: Proof::Signature,
            answer: Answer::Json("challenge", Json("/challenge")),
        },
    ],
    // For a slash command, Slack shows the response body to the person who typed the command. So the body must be
    // empty.
    reply: Acknowledgement {
        status: 200,
        body: Some(("text/plain", "")),
    },
    ack_deadline: Duration::from_secs(3),
    // With its Delayed Events option, Slack makes three quick retries and then retries hourly for 24 hours.
    retry_period: Some(RetryPeriod::minutes(
        5,
        "https://docs.slack.dev/apis/events-api/",
    )),
    retry_horizon: Duration::from_secs(25 * 3_600),
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: true,
    },
    quirks: "Slack expects a response within 3 seconds. It retries three times in six minutes. If your Slack app has \
             the option Delayed Events turned on, Slack then retries hourly for a day. Slash commands and interactions \
             are not retried. Slack also sends unsigned requests with the form field `ssl_check=1`. hookgate responds \
             to them but creates no event.",
    samples: &[
        Sample {
            event: "message",
            headers: JSON,
            body: include_str!("../samples/slack_message.json"),
            object: "C07HOOKGATE",
        },
        Sample {
            event: "block_actions",
            headers: FORM,
            body: include_str!("../samples/slack_block_actions.form"),
            object: "C07HOOKGATE",
        },
        Sample {
            event: "/deploy",
            headers: FORM,
            body: include_str!("../samples/slack_command.form"),
            object: "C07HOOKGATE",
        },
        Sample {
            event: "app_mention",
            headers: JSON,
            body: include_str!("../samples/slack_app_mention.json"),
            object: "C07HOOKGATE",
        },
        Sample {
            event: "reaction_added",
            headers: JSON,
            body: include_str!("../samples/slack_reaction_added.json"),
            object: "C07HOOKGATE",
        },
        Sample {
            event: "app_home_opened",
            headers: JSON,
            body: include_str!("../samples/slack_app_home_opened.json"),
            object: "D07HOOKGATE",
        },
        Sample {
            event: "member_joined_channel",
            headers: JSON,
            body: include_str!("../samples/slack_member_joined_channel.json"),
            object: "C07HOOKGATE",
        },
    ],
    ..super::BUILT_IN
};

const JSON: &[(&str, &str)] = &[
    ("content-type", "application/json"),
    ("user-agent", "Slackbot 1.0 (+https://api.slack.com/robots)"),
];
const FORM: &[(&str, &str)] = &[
    ("content-type", "application/x-www-form-urlencoded"),
    ("user-agent", "Slackbot 1.0 (+https://api.slack.com/robots)"),
];
