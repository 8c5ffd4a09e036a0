//! AssemblyAI. Requests are not signed. The secret is sent in a header: set `webhook_auth_header_name` to
//! `X-Webhook-Secret`.
//! <https://www.assemblyai.com/docs/deployment/webhooks>

use crate::locate::Locate::{Header, Join, Json};
use crate::scheme::{Scheme, Token};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "assemblyai",
    title: "AssemblyAI",
    docs: "https://www.assemblyai.com/docs/deployment/webhooks",
    scheme: Scheme::Token(Token::at(Header("x-webhook-secret"))),
    delivery_id: &[Join("/", &[Json("/status"), Json("/transcript_id")])],
    event_type: &[Json("/status")],
    ordering_key: &[Json("/transcript_id")],
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Requests are not signed. In AssemblyAI, set `webhook_auth_header_name` to `X-Webhook-Secret`. That header \
             contains the secret itself, so anyone who captures one request can send any event. The body contains few \
             details, so fetch the transcript from AssemblyAI's API. The transcript's status is used as the event \
             type.",
    samples: &[
        Sample {
            event: "completed",
            headers: &[("content-type", "application/json")],
            body: r#"{"transcript_id":"{{id}}-{{object}}","status":"completed"}"#,
            object: "5552493",
        },
        Sample {
            event: "error",
            headers: &[("content-type", "application/json")],
            body: r#"{"transcript_id":"{{id}}-{{object}}","status":"error"}"#,
            object: "5552493",
        },
    ],
    ..super::BUILT_IN
};
