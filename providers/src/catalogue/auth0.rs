//! Auth0 sends no signature. The secret is the whole `Authorization` header value, including any `Bearer` prefix.
//! <https://auth0.com/docs/customize/log-streams/custom-log-streams>

use std::time::Duration;

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Scheme, Token};
use crate::{Coverage, IdNames, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "auth0",
    title: "Auth0",
    docs: "https://auth0.com/docs/customize/log-streams/custom-log-streams",
    scheme: Scheme::Token(Token::at(Header("authorization"))),
    delivery_id: &[Json("/id"), Json("/log_id")],
    id_names: IdNames::Event("https://auth0.com/docs/customize/log-streams/custom-log-streams"),
    event_type: &[Json("/type"), Json("/data/type")],
    ordering_key: &[Json("/data/object/user_id"), Json("/data/user_id")],
    version: &[Json("/time"), Json("/data/date")],
    retry_horizon: Duration::from_secs(3_600),
    // <https://auth0.com/docs/customize/events>
    reply: super::ANY_2XX,
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Requests are not signed. Auth0 sends webhooks from event streams and from log streams. For an event \
             stream, Auth0 gives up after 4 attempts, all made within seconds. For a log stream, choose the JSON \
             object format in Auth0. With the JSON Lines format, hookgate would treat all lines of a request as one \
             event.",
    samples: &[
        Sample {
            event: "user.created",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/auth0_user_created.json"),
            object: "auth0|7yk2nn5",
        },
        Sample {
            event: "user.updated",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/auth0_user_updated.json"),
            object: "auth0|7yk2nn5",
        },
        Sample {
            event: "s",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/auth0_log.json"),
            object: "auth0|7yk2nn5",
        },
    ],
    ..super::BUILT_IN
};
