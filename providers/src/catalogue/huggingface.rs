//! Hugging Face. Requests are not signed. A header contains the secret.
//! <https://huggingface.co/docs/hub/webhooks>
//!
//! - Events have no id, and the documentation mentions no automatic retries. If a user replays an event, it is handled
//!   again.
//! - The secret may only have ASCII characters.

use crate::locate::Locate::{Header, Join, Json};
use crate::scheme::{Scheme, Token};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "huggingface",
    title: "Hugging Face",
    docs: "https://huggingface.co/docs/hub/webhooks",
    scheme: Scheme::Token(Token::at(Header("x-webhook-secret"))),
    event_type: &[Join(".", &[Json("/event/scope"), Json("/event/action")])],
    ordering_key: &[Json("/repo/id")],
    resends_automatically: false,
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Requests are not signed. Events have no id, so if you replay an event in Hugging Face, hookgate handles \
             it as a new event.",
    samples: &[Sample {
        event: "repo.update",
        headers: &[("content-type", "application/json")],
        body: r#"{"repo":{"id":"{{object}}"},"event":{"scope":"repo","action":"update"}}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
