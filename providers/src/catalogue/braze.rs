//! Braze Currents (custom HTTP connector). Requests are not signed. The whole `Authorization` value is the secret
//! (`Bearer …`).
//! <https://www.braze.com/docs/partners/data_and_infrastructure_agility/custom_http_connector>
//!
//! - The body's format is based on third-party notes about Braze's documentation. Requests without a token are refused.

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Scheme, Token};
use crate::{Coverage, Events, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "braze",
    title: "Braze Currents",
    docs: "https://www.braze.com/docs/partners/data_and_infrastructure_agility/custom_http_connector",
    scheme: Scheme::Token(Token::at(Header("authorization"))),
    delivery_id: &[Json("/id")],
    event_type: &[Json("/event_type")],
    ordering_key: &[Json("/user/user_id"), Json("/user/external_user_id")],
    version: &[Json("/time")],
    events: Events::Each("/events"),
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Requests are not signed. The `Authorization` header contains the secret itself, so anyone who captures \
             one request can send any event. A request can contain many events.",
    samples: &[Sample {
        event: "users.messages.email.Open",
        headers: &[("content-type", "application/json")],
        body: r#"{"events":[{"event_type":"users.messages.email.Open","id":"{{id}}","time":{{now}},"user":{"user_id":"{{object}}","external_user_id":"u-118"},"properties":{"campaign_id":"c-7","email_address":"ada@example.com"}}]}"#,
        object: "5f0c7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
