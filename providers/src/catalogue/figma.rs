//! Figma. Requests are not signed. The body contains the webhook's passcode, which is the secret.
//! <https://developers.figma.com/docs/rest-api/webhooks-security/>
//!
//! - Any response other than 200 counts as a failure:
//!   <https://developers.figma.com/docs/rest-api/webhooks>

use crate::handshake::{Answer, Handshake, Proof, When};
use crate::locate::Locate::{Join, Json};
use crate::scheme::{Scheme, Token};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "figma",
    title: "Figma",
    docs: "https://developers.figma.com/docs/rest-api/webhooks-security/",
    scheme: Scheme::Token(Token::at(Json("/passcode"))),
    delivery_id: &[Join(
        "/",
        &[Json("/event_type"), Json("/webhook_id"), Json("/timestamp")],
    )],
    volatile: &["/retries"],
    event_type: &[Json("/event_type")],
    ordering_key: &[Json("/file_key")],
    version: &[Json("/timestamp")],
    handshake: &[Handshake {
        when: &[When::Is(Json("/event_type"), "PING")],
        proof: Proof::Signature,
        answer: Answer::Empty,
    }],
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Requests are not signed. The JSON field `passcode` contains the secret itself. After a 400 response, \
             Figma stops the webhook.",
    samples: &[Sample {
        event: "FILE_UPDATE",
        headers: &[("content-type", "application/json")],
        body: r#"{"event_type":"FILE_UPDATE","file_key":"{{object}}","file_name":"Engine {{id}}","passcode":"{{secret}}","protocol_version":"2","retries":0,"timestamp":"{{now_rfc3339}}","webhook_id":"118"}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
