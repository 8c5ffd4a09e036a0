//! Flutterwave v4 signs the body with HMAC-SHA256. The signature is base64-encoded. Version 3 sends the secret itself,
//! which Flutterwave calls the "secret hash".
//! <https://developer.flutterwave.com/docs/webhooks>
//!
//! - This definition is based on third-party implementations. Fetch the transaction before acting on an event, as
//!   Flutterwave advises.
//! - The response timeout of 60 seconds is unverified.

use std::time::Duration;

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Scheme, Signed, Token};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "flutterwave",
    title: "Flutterwave",
    docs: "https://developer.flutterwave.com/docs/webhooks",
    scheme: Scheme::FirstCarried(&[
        Scheme::Signed(Signed::base64(Header("flutterwave-signature"))),
        Scheme::Token(Token::at(Header("verif-hash"))),
    ]),
    delivery_id: &[Json("/webhook_id")],
    event_type: &[Json("/event"), Json("/type")],
    ordering_key: &[
        Json("/data/tx_ref"),
        Json("/data/reference"),
        Json("/data/id"),
    ],
    version: &[Json("/timestamp")],
    ack_deadline: Duration::from_secs(60),
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "Version 4 of Flutterwave's API signs requests. With version 3, requests are not signed. The header \
             `verif-hash` then contains the secret itself, so anyone who captures one request can send any event.",
    samples: &[Sample {
        event: "charge.completed",
        headers: &[("content-type", "application/json")],
        body: r#"{"timestamp":"{{now}}123","data":{"id":118027,"tx_ref":"{{object}}"},"event":"charge.completed","webhook_id":"{{id}}"}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
