//! Sinch (voice, verification) signs five parts with HMAC-SHA256: the method, the body's MD5, the content type, the
//! timestamp and the path. The signature is in the `Authorization` header. The secret is
//! `APPLICATION_KEY:APPLICATION_SECRET`.
//! <https://developers.sinch.com/docs/voice/api-reference/authentication/callback-signed-request/>
//!
//! - The body is signed only through its MD5. An attacker who only sees a request can't forge another body. An attacker
//!   who can also influence the signed body could use an MD5 collision.
//! - Like Sinch's own library, hookgate does not check the timestamp's age.

use crate::locate::Locate::{Header, Join, Json};
use crate::scheme::{Hash, KeyForm, Listing, Part, Scheme, Signed};
use crate::{Coverage, Provider, Sample};

const SIGNS: &[Part] = &[
    Part::Method,
    Part::Lit("\n"),
    Part::BodyHashIfAny(Hash::Md5),
    Part::Lit("\n"),
    Part::Header("content-type"),
    Part::Lit("\nx-timestamp:"),
    Part::Header("x-timestamp"),
    Part::Lit("\n"),
    Part::Path,
];

pub(super) const PROVIDER: Provider = Provider {
    name: "sinch-application",
    title: "Sinch (voice, verification)",
    docs: "https://developers.sinch.com/docs/voice/api-reference/authentication/callback-signed-request/",
    scheme: Scheme::Signed(
        Signed::base64(Header("authorization"))
            .key(KeyForm::NamedBase64)
            .listing(Listing::NamedBehind("Application ", ":"))
            .signs(SIGNS),
    ),
    delivery_id: &[
        Join("/", &[Json("/event"), Json("/callid")]),
        Join("/", &[Json("/event"), Json("/id")]),
    ],
    event_type: &[Json("/event")],
    ordering_key: &[Json("/callid"), Json("/id")],
    version: &[Json("/timestamp")],
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "The signature covers the URL path, but not the host or the query string. For events about calls, Sinch \
             expects instructions in the HTTP response. To supply that response, use a hookgate handler with the \
             option `respond`.",
    samples: &[Sample {
        event: "dice",
        headers: &[
            ("content-type", "application/json; charset=utf-8"),
            ("x-timestamp", "{{now_rfc3339}}"),
        ],
        body: r#"{"event":"dice","callid":"{{object}}-{{id}}","timestamp":"{{now_rfc3339}}","reason":"HANGUP","result":"ANSWERED"}"#,
        object: "call",
    }],
    ..super::BUILT_IN
};
