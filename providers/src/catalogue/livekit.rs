//! LiveKit sends a JSON Web Token (HS256) that contains the hash of the body. The `Authorization` header holds the
//! token without a `Bearer` prefix. The secret is `API_KEY:API_SECRET`.
//! <https://docs.livekit.io/home/server/webhooks/>
//!
//! - A token is valid only from the moment of its creation (the claim `nbf`). A receiver whose clock is slightly behind
//!   would refuse it as not yet valid. hookgate therefore allows ten seconds of clock difference, like LiveKit's Node
//!   library. The Python library allows a minute.

use crate::locate::Locate::Json;
use crate::scheme::jwt::{Issuer, TokenPlace};
use crate::scheme::{Encoding, Jwt, KeyForm, Scheme};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "livekit",
    title: "LiveKit",
    docs: "https://docs.livekit.io/home/server/webhooks/",
    scheme: Scheme::Jwt(Jwt {
        key: KeyForm::Named,
        issuer: Issuer::KeyName,
        body_hash: Some(("sha256", Encoding::Base64)),
        leeway_s: 10,
        ..Jwt::hs256(TokenPlace::Header("authorization", ""))
    }),
    delivery_id: &[Json("/id")],
    event_type: &[Json("/event")],
    ordering_key: &[
        Json("/room/sid"),
        Json("/egressInfo/egressId"),
        Json("/ingressInfo/ingressId"),
    ],
    version: &[Json("/createdAt")],
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "If your endpoint responds slowly, LiveKit may drop events. In the events that do arrive, the JSON field \
             `numDropped` counts the dropped events.",
    samples: &[Sample {
        event: "room_started",
        headers: &[("content-type", "application/webhook+json")],
        body: r#"{"createdAt":{{now}},"room":{"sid":"{{object}}"},"event":"room_started","id":"{{id}}"}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
