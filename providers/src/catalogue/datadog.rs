//! Datadog sends no signature. To authenticate requests, configure the custom header `X-Webhook-Token` or put HTTP
//! Basic credentials in the URL.
//! <https://docs.datadoghq.com/integrations/webhooks/>

use std::time::Duration;

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Scheme, Token};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "datadog",
    title: "Datadog",
    docs: "https://docs.datadoghq.com/integrations/webhooks/",
    scheme: Scheme::FirstCarried(&[
        Scheme::Basic,
        Scheme::Token(Token::at(Header("x-webhook-token"))),
    ]),
    delivery_id: &[Json("/id")],
    event_type: &[Json("/alert_transition")],
    ordering_key: &[Json("/alert_id")],
    version: &[Json("/last_updated")],
    ack_deadline: Duration::from_secs(15),
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Requests are not signed. You define the JSON body with a template in Datadog. In that template, put the \
             variable `$ID` in the field `id`, `$ALERT_ID` in `alert_id`, `$ALERT_TRANSITION` in `alert_transition` \
             and `$LAST_UPDATED` in `last_updated`. Datadog retries five times, but only after a 5xx response or a \
             connection failure.",
    samples: &[Sample {
        event: "Triggered",
        headers: &[("content-type", "application/json")],
        body: r#"{"last_updated":{{now}}000,"alert_id":"{{object}}","alert_transition":"Triggered","id":"{{id}}"}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
