//! Novu Bridge signs with an HMAC-SHA256 of the timestamp (in milliseconds) and the body.
//! <https://docs.novu.co/framework/endpoint>
//!
//! - Novu sends the timestamp in milliseconds, although its documentation says seconds.

use crate::locate::Locate::{Json, Pair};
use crate::scheme::{Part, Scheme, Signed, Timestamp};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "novu-bridge",
    title: "Novu Bridge",
    docs: "https://docs.novu.co/framework/endpoint",
    scheme: Scheme::Signed(
        Signed::hex(Pair("novu-signature", "v1"))
            .signs(&[Part::Timestamp, Part::Lit("."), Part::Body])
            .timestamp(Timestamp::milliseconds(Pair("novu-signature", "t"))),
    ),
    ordering_key: &[Json("/subscriber/subscriberId")],
    covers: Coverage {
        body: true,
        id: false,
        event_type: false,
        time: true,
    },
    quirks: "Novu expects the HTTP response to contain the result of each request. To supply that response, use a \
             hookgate handler with the option `respond`.",
    samples: &[Sample {
        event: "",
        headers: &[("content-type", "application/json")],
        body: r#"{"subscriber":{"subscriberId":"{{object}}"}}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
