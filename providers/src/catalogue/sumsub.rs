//! Sumsub signs the body with an HMAC. The signature is hex-encoded. A header selects SHA-256 or SHA-512.
//! <https://docs.sumsub.com/docs/webhook-manager>
//!
//! - That header can also select the deprecated SHA-1. hookgate refuses SHA-1, because an attacker could otherwise set
//!   the header to the weakest hash.

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Algorithm, Hash, Scheme, Signed};
use crate::{Coverage, Provider, Sample};

const HASHES: &[(&str, Hash)] = &[
    ("HMAC_SHA256_HEX", Hash::Sha256),
    ("HMAC_SHA512_HEX", Hash::Sha512),
];

pub(super) const PROVIDER: Provider = Provider {
    name: "sumsub",
    title: "Sumsub",
    docs: "https://docs.sumsub.com/docs/webhook-manager",
    scheme: Scheme::Signed(
        Signed::hex(Header("x-payload-digest"))
            .algorithm(Algorithm::HmacNamedIn("x-payload-digest-alg", HASHES)),
    ),
    delivery_id: &[Json("/correlationId")],
    event_type: &[Json("/type")],
    ordering_key: &[Json("/applicantId")],
    version: &[Json("/createdAtMs")],
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "hookgate rejects SHA-1 signatures. In Sumsub, choose SHA-256 or SHA-512 in the webhook's settings.",
    samples: &[Sample {
        event: "applicantReviewed",
        headers: &[("content-type", "application/json")],
        body: r#"{"createdAtMs":"2025-11-30T10:00:00Z","applicantId":"{{object}}","type":"applicantReviewed","correlationId":"{{id}}"}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
