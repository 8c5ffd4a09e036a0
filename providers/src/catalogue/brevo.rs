//! Brevo. Requests are not signed. Put HTTP Basic credentials in the URL, or use a token. With a token, the secret is
//! the whole `Authorization` value (`Bearer …`).
//! <https://developers.brevo.com/docs/secure-webhooks>
//!
//! - Retries: <https://developers.brevo.com/docs/retry-mechanism>

use std::time::Duration;

use crate::locate::Locate::{Header, Join, Json};
use crate::scheme::{Scheme, Token};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "brevo",
    title: "Brevo",
    docs: "https://developers.brevo.com/docs/secure-webhooks",
    scheme: Scheme::FirstCarried(&[
        Scheme::Basic,
        Scheme::Token(Token::at(Header("authorization"))),
    ]),
    delivery_id: &[Join(
        "/",
        &[Json("/event"), Json("/message-id"), Json("/ts_epoch")],
    )],
    event_type: &[Json("/event")],
    ordering_key: &[Json("/message-id"), Json("/email")],
    version: &[Json("/ts_epoch")],
    retry_horizon: Duration::from_secs(12 * 3_600),
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Requests are not signed. They contain the secret itself, as HTTP Basic credentials or as a token, so \
             anyone who captures one request can send any event. After a 5xx response, or a 4xx response other than \
             429, Brevo discards the event at once. After other failures, it retries after 10 minutes, 1 hour, 2 hours \
             and 8 hours.",
    samples: &[
        Sample {
            event: "delivered",
            headers: &[("content-type", "application/json")],
            body: r#"{"event":"delivered","email":"ada@example.com","id":118,"message-id":"{{object}}","ts_event":{{now}},"ts_epoch":{{now}}000,"X-Mailin-custom":"order:{{id}}","subject":"Your receipt","tag":"receipts","sending_ip":"203.0.113.7"}"#,
            object: "<202611302140.7Yk2Nn5@relay.example.com>",
        },
        Sample {
            event: "hard_bounce",
            headers: &[("content-type", "application/json")],
            body: r#"{"event":"hard_bounce","email":"nobody@example.com","id":118,"message-id":"{{object}}","ts_event":{{now}},"ts_epoch":{{now}}000,"X-Mailin-custom":"order:{{id}}","reason":"550 no such user"}"#,
            object: "<202611302140.7Yk2Nn5@relay.example.com>",
        },
    ],
    ..super::BUILT_IN
};
