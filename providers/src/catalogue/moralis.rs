//! Moralis Streams signs with the Keccak-256 hash of the body and the secret.
//! <https://docs.moralis.com/streams-api/evm/webhook-security>
//!
//! - The hash is Ethereum's Keccak, which differs from standard SHA-3. It is not an HMAC.

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Algorithm, Part, Scheme, Signed};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "moralis",
    title: "Moralis Streams",
    docs: "https://docs.moralis.com/streams-api/evm/webhook-security",
    scheme: Scheme::Signed(
        Signed::hex(Header("x-signature"))
            .prefix("0x")
            .algorithm(Algorithm::PlainKeccak256)
            .signs(&[Part::Body, Part::Key]),
    ),
    event_type: &[Json("/tag")],
    ordering_key: &[Json("/streamId")],
    version: &[Json("/block/number")],
    covers: Coverage {
        body: true,
        id: false,
        event_type: true,
        time: false,
    },
    quirks: "Moralis sends each blockchain block twice: once unconfirmed and once confirmed.",
    samples: &[Sample {
        event: "transfers",
        headers: &[("content-type", "application/json")],
        body: r#"{"block":{"number":7},"streamId":"{{object}}","tag":"transfers"}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
