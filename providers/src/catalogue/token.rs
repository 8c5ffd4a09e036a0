//! Any sender that has only a plain token, such as a job in CI. It sends `Authorization: Bearer TOKEN` or `?token=TOKEN`.
//! <https://github.com/hookgate/hookgate/blob/main/docs/receive/custom-senders.md#authenticate-with-a-token>
//!
//! - **Nothing is signed**: anyone who has the token can send anything.
//! - Users write the body, and its `id` often names a record. So only `Idempotency-Key` counts as the event's id.

use crate::locate::Locate::{self, Form, Header, Json, Query};
use crate::scheme::{Scheme, Token};
use crate::{Coverage, IdNames, Provider, Sample};

const DOCS: &str = "https://github.com/hookgate/hookgate/blob/main/docs/receive/custom-senders.md#authenticate-with-a-token";
const BEARER: Token = Token::at(Header("authorization")).prefix("Bearer ");

pub(super) const PROVIDER: Provider = Provider {
    name: "token",
    title: "A plain token",
    docs: DOCS,
    scheme: Scheme::FirstCarried(&[
        Scheme::Token(BEARER),
        Scheme::Token(Token::at(Query("token"))),
    ]),
    delivery_id: &[Header("idempotency-key")],
    id_names: IdNames::Event(DOCS),
    event_type: &[Json("/type"), Form("type")],
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "For scripts, jobs in CI and senders that cannot sign. Requests are not signed: anyone who has the token \
             can send any event. The token goes into `Authorization: Bearer` or `?token=`, unless the source's \
             `token_in` names another header or parameter. Without the header `Idempotency-Key`, every request runs.",
    samples: &[Sample {
        event: "deploy",
        headers: &[
            ("content-type", "application/json"),
            ("idempotency-key", "{{id}}"),
        ],
        body: r#"{"type":"deploy","ref":"{{object}}"}"#,
        object: "main",
    }],
    ..super::BUILT_IN
};

impl Provider {
    /// Returns whether this is the provider `token`.
    pub fn is_plain_token(&self) -> bool {
        self.name == PROVIDER.name
    }

    /// The provider `token`, which looks for the token only at `place`. `None` unless that is a header or a parameter
    /// of the query. In `Authorization`, the token follows `Bearer`.
    pub fn with_token_in(place: Locate) -> Option<Self> {
        let token = match place {
            Header("authorization") => BEARER,
            Header(_) | Query(_) => Token::at(place),
            _ => return None,
        };
        Some(Self {
            scheme: Scheme::Token(token),
            ..PROVIDER
        })
    }
}
