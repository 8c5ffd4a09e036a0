//! Favro signs the body's `payloadId` and the registered URL with HMAC-SHA1. The signature is base64-encoded. The rest
//! of the body is not signed.
//! <https://favro.com/developer/#webhook-signatures>
//!
//! - Anyone who captures a request can send any event with that request's `payloadId`, so before acting on an event,
//!   fetch the Favro card that it describes. hookgate uses `payloadId` as the delivery id, so a second request with the
//!   same value counts as a duplicate or a conflict.

use crate::handshake::{Answer, Handshake, Proof, When};
use crate::locate::Locate::{Header, Json};
use crate::scheme::{Hash, Part, Scheme, Signed};
use crate::{Coverage, IdNames, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "favro",
    title: "Favro",
    docs: "https://favro.com/developer/#webhook-signatures",
    scheme: Scheme::Signed(
        Signed::base64(Header("x-favro-webhook"))
            .hash(Hash::Sha1)
            .signs(&[Part::At(Json("/payloadId")), Part::Url]),
    ),
    delivery_id: &[Json("/payloadId")],
    id_names: IdNames::Event("https://favro.com/developer/#webhook-signatures"),
    event_type: &[Json("/action")],
    ordering_key: &[
        Json("/card/cardCommonId"),
        Json("/card/cardId"),
        Json("/comment/cardCommonId"),
    ],
    handshake: &[Handshake {
        when: &[When::Is(Json("/action"), "ping")],
        proof: Proof::Signature,
        answer: Answer::Empty,
    }],
    covers: Coverage {
        body: false,
        id: true,
        event_type: false,
        time: false,
    },
    quirks: "In the body, only the JSON field `payloadId` is signed. The other fields are not signed. The signature \
             also covers the URL that you register in Favro. That URL must therefore exactly match the public URL of \
             your hookgate source.",
    samples: &[Sample {
        event: "card.updated",
        headers: &[("content-type", "application/json")],
        body: r#"{"payloadId":"{{id}}","action":"card.updated","hookId":"5c1a0000","card":{"cardId":"9a1","cardCommonId":"{{object}}","name":"Ship the samples","columnId":"c7"},"sender":{"userId":"u1","name":"Ada"}}"#,
        object: "7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
