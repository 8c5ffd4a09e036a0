//! Freshdesk and Freshservice (automation rules). Requests are not signed. Use HTTP Basic, or the custom header
//! `X-Webhook-Token`.
//! <https://support.freshdesk.com/support/solutions/articles/132589-using-webhooks-in-automation-rules>
//!
//! - You define the body in the automation rule. If the rule's content is set to "simple", the body is a
//!   `freshdesk_webhook` object with the fields that you select.

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Scheme, Token};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "freshdesk",
    title: "Freshdesk and Freshservice",
    docs: "https://support.freshdesk.com/support/solutions/articles/132589-using-webhooks-in-automation-rules",
    scheme: Scheme::FirstCarried(&[
        Scheme::Basic,
        Scheme::Token(Token::at(Header("x-webhook-token"))),
    ]),
    event_type: &[Json("/freshdesk_webhook/triggered_event")],
    ordering_key: &[Json("/freshdesk_webhook/ticket_id")],
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Requests are not signed. They contain the secret itself, as HTTP Basic credentials or as a token, so \
             anyone who captures one request can send any event. You define the JSON body in an automation rule in \
             Freshdesk. Include the fields `triggered_event` and `ticket_id`, inside an object named \
             `freshdesk_webhook`.",
    samples: &[Sample {
        event: "{ticket_action:created}",
        headers: &[("content-type", "application/json")],
        body: r#"{"freshdesk_webhook":{"ticket_id":{{object}},"ticket_subject":"Login is broken","ticket_status":"Open","triggered_event":"{ticket_action:created}"}}"#,
        object: "4118",
    }],
    ..super::BUILT_IN
};
