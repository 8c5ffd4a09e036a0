//! SparkPost. Requests are not signed. Use HTTP Basic, or a token in `Authorization` or in the older header
//! `X-MessageSystems-Webhook-Token`. For `Authorization`, the secret is the whole value (`Bearer …`).
//! <https://developers.sparkpost.com/api/webhooks/>

use std::time::Duration;

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Scheme, Token};
use crate::{Coverage, Events, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "sparkpost",
    title: "SparkPost",
    docs: "https://developers.sparkpost.com/api/webhooks/",
    scheme: Scheme::FirstCarried(&[
        Scheme::Basic,
        Scheme::Token(Token::at(Header("x-messagesystems-webhook-token"))),
        Scheme::Token(Token::at(Header("authorization"))),
    ]),
    delivery_id: &[
        Json("/msys/message_event/event_id"),
        Json("/msys/track_event/event_id"),
        Json("/msys/unsubscribe_event/event_id"),
        Json("/msys/gen_event/event_id"),
    ],
    event_type: &[
        Json("/msys/message_event/type"),
        Json("/msys/track_event/type"),
        Json("/msys/unsubscribe_event/type"),
        Json("/msys/gen_event/type"),
    ],
    ordering_key: &[
        Json("/msys/message_event/message_id"),
        Json("/msys/track_event/message_id"),
        Json("/msys/unsubscribe_event/message_id"),
    ],
    version: &[
        Json("/msys/message_event/timestamp"),
        Json("/msys/track_event/timestamp"),
        Json("/msys/unsubscribe_event/timestamp"),
    ],
    events: Events::Each(""),
    retry_horizon: Duration::from_secs(8 * 3_600),
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Requests are not signed. Each request contains your HTTP Basic credentials or a shared token, so anyone \
             who captures one request can send any event. A request can contain many events. A retry repeats all of \
             them, with the same value in the header `X-MessageSystems-Batch-ID`. Only a 200 response within 10 \
             seconds counts as success. Relay webhooks (incoming email) have no event id.",
    samples: &[
        Sample {
            event: "delivery",
            headers: &[("content-type", "application/json")],
            body: r#"[{"msys":{"message_event":{"type":"delivery","event_id":"{{id}}","message_id":"{{object}}","timestamp":"{{now}}","rcpt_to":"ada@example.com","subject":"Your receipt","transmission_id":"65832150921904138"}}}]"#,
            object: "0001441e1a5a7Yk2Nn5",
        },
        Sample {
            event: "click",
            headers: &[("content-type", "application/json")],
            body: r#"[{"msys":{"track_event":{"type":"click","event_id":"{{id}}","message_id":"{{object}}","timestamp":"{{now}}","target_link_url":"https://example.com/receipt"}}}]"#,
            object: "0001441e1a5a7Yk2Nn5",
        },
    ],
    ..super::BUILT_IN
};
