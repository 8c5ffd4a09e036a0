//! HighLevel signs the body with Ed25519, and formerly with RSA (SHA-256). The secret is its published public key.
//! <https://marketplace.gohighlevel.com/docs/webhook/WebhookIntegrationGuide>
//!
//! - If a request has both signatures, the RSA signature is checked only if the source has no Ed25519 key, as in
//!   <https://github.com/GoHighLevel/highlevel-api-sdk/blob/main/lib/webhook/webhook-manager.ts>

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Hash, PublicKey, Scheme, Signed};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "gohighlevel",
    title: "HighLevel",
    docs: "https://marketplace.gohighlevel.com/docs/webhook/WebhookIntegrationGuide",
    scheme: Scheme::FirstCarried(&[
        Scheme::Signed(Signed::base64(Header("x-ghl-signature")).public_key(PublicKey::Ed25519)),
        Scheme::Signed(
            Signed::base64(Header("x-wh-signature")).public_key(PublicKey::Rsa(Hash::Sha256)),
        ),
    ]),
    delivery_id: &[Json("/webhookId")],
    event_type: &[Json("/type")],
    ordering_key: &[Json("/contactId"), Json("/id")],
    version: &[Json("/timestamp")],
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "Use the Ed25519 public key from HighLevel's documentation as the secret. The older RSA key verifies only \
             requests that still have the header `x-wh-signature`. HighLevel signs the requests of all accounts with \
             the same key. A valid signature does not show that an event is for your account, so your handler should \
             also check the JSON field `locationId`.",
    samples: &[Sample {
        event: "ContactUpdate",
        headers: &[("content-type", "application/json")],
        body: r#"{"timestamp":"{{now_rfc3339}}","contactId":"{{object}}","type":"ContactUpdate","webhookId":"{{id}}"}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
