//! Meta's older scheme, an HMAC-SHA1 of the body. This definition is for other senders that copied the scheme. For Meta
//! itself, use `meta`.
//! <https://developers.facebook.com/docs/graph-api/webhooks/getting-started>
//!
//! - hookgate responds with 200, the status that the documentation asks for:
//!   <https://developers.facebook.com/docs/graph-api/webhooks/getting-started>

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Hash, Scheme, Signed};
use crate::{Coverage, Events, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "meta-sha1",
    title: "Meta (older signature)",
    docs: "https://developers.facebook.com/docs/graph-api/webhooks/getting-started",
    scheme: Scheme::Signed(
        Signed::hex(Header("x-hub-signature"))
            .hash(Hash::Sha1)
            .prefix("sha1="),
    ),
    event_type: &[Json("/changes/0/field")],
    ordering_key: &[Json("/id")],
    version: &[Json("/time")],
    events: Events::Each("/entry"),
    handshake: super::meta::PROVIDER.handshake,
    covers: Coverage {
        body: true,
        id: false,
        event_type: true,
        time: false,
    },
    quirks: "Use `meta-sha1` only for other senders that copied Meta's older SHA-1 signature. For Meta itself, use \
             `meta`, which checks the SHA-256 signature.",
    samples: &[Sample {
        event: "feed",
        headers: &[("content-type", "application/json")],
        body: r#"{"entry":[{"time":{{now}},"id":"{{object}}","changes":[{"field":"feed"}]}]}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
