//! Deepgram. Requests are not signed. The header `dg-token` contains the id of your API key, and that id serves as the
//! secret.
//! <https://developers.deepgram.com/docs/using-callbacks-to-return-transcripts-to-your-server>

use std::time::Duration;

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Scheme, Token};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "deepgram",
    title: "Deepgram",
    docs: "https://developers.deepgram.com/docs/using-callbacks-to-return-transcripts-to-your-server",
    scheme: Scheme::Token(Token::at(Header("dg-token"))),
    delivery_id: &[Json("/metadata/request_id")],
    retry_horizon: Duration::from_secs(600),
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Requests are not signed. The header `dg-token` contains the id of your Deepgram API key, and that id \
             serves as the secret. Every member of your Deepgram project can see that id. Deepgram retries ten times, \
             30 seconds apart.",
    samples: &[Sample {
        event: "",
        headers: &[("content-type", "application/json")],
        body: r#"{"metadata":{"request_id":"{{id}}"},"results":{"channels":[]}}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
