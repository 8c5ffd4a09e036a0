//! QuickNode signs with an HMAC-SHA256 of a nonce, the timestamp and the body.
//! <https://www.quicknode.com/docs/streams/validating-incoming-streams-webhook-messages>
//!
//! - If the body is compressed, the signature covers the uncompressed bytes.

use crate::locate::Locate::Header;
use crate::scheme::{Part, Scheme, Signed, Timestamp};
use crate::{Coverage, Provider, Sample, SignedForm};

pub(super) const PROVIDER: Provider = Provider {
    name: "quicknode",
    title: "QuickNode",
    docs: "https://www.quicknode.com/docs/streams/validating-incoming-streams-webhook-messages",
    scheme: Scheme::Signed(
        Signed::hex(Header("x-qn-signature"))
            .signs(&[Part::Header("x-qn-nonce"), Part::Timestamp, Part::Body])
            .timestamp(Timestamp::seconds(Header("x-qn-timestamp"))),
    ),
    signed: SignedForm::Decoded,
    covers: Coverage {
        body: true,
        id: false,
        event_type: false,
        time: true,
    },
    quirks: "If a body is compressed, the signature covers the uncompressed bytes.",
    samples: &[Sample {
        event: "",
        headers: &[("content-type", "application/json"), ("x-qn-nonce", "n-1")],
        body: r#"{"data":[{"number":"0x7"}]}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
