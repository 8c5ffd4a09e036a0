//! Vonage sends a JSON Web Token (HS256) that contains the hash of the body. The key is the account's signature secret.
//! <https://developer.vonage.com/en/getting-started/concepts/webhooks>
//!
//! - Vonage's own libraries do not check the hash against the body. hookgate requires the hash and checks it.
//! - hookgate responds with 200, the status that the documentation asks for:
//!   <https://api.support.vonage.com/hc/en-us/articles/360028543292>

use crate::locate::Locate::{Join, Json};
use crate::scheme::jwt::{Issuer, TokenPlace};
use crate::scheme::{Encoding, Jwt, Scheme};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "vonage",
    title: "Vonage",
    docs: "https://developer.vonage.com/en/getting-started/concepts/webhooks",
    scheme: Scheme::Jwt(Jwt {
        issuer: Issuer::Is("Vonage"),
        body_hash: Some(("payload_hash", Encoding::HexAnyCase)),
        issued_within_s: Some(300),
        ..Jwt::hs256(TokenPlace::Header("authorization", "Bearer "))
    }),
    delivery_id: &[
        Join("/", &[Json("/status"), Json("/message_uuid")]),
        Json("/message_uuid"),
        Json("/uuid"),
    ],
    event_type: &[Json("/status"), Json("/message_type")],
    ordering_key: &[Json("/message_uuid"), Json("/conversation_uuid")],
    version: &[Json("/timestamp")],
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "Vonage's older signed SMS webhooks use a different signature scheme. Use the provider `vonage-sms` for \
             them.",
    samples: &[Sample {
        event: "delivered",
        headers: &[("content-type", "application/json")],
        body: include_str!("../samples/vonage_delivered.json"),
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
