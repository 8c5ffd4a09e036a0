//! Pylon signs the timestamp and the body with HMAC-SHA256. The signature is hex-encoded and has the prefix `hs256=`.
//! <https://docs.usepylon.com/pylon-docs/developer/webhooks>
//!
//! - The user defines the body with a template, so no field has a fixed location.

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Part, Scheme, Signed, Timestamp};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "pylon",
    title: "Pylon",
    docs: "https://docs.usepylon.com/pylon-docs/developer/webhooks",
    scheme: Scheme::Signed(
        Signed::hex(Header("pylon-webhook-signature"))
            .prefix("hs256=")
            .signs(&[Part::Timestamp, Part::Lit("."), Part::Body])
            .timestamp(Timestamp::seconds(Header("pylon-webhook-timestamp"))),
    ),
    event_type: &[Json("/event_type")],
    ordering_key: &[Json("/data/id"), Json("/issue_id")],
    covers: Coverage {
        body: true,
        id: false,
        event_type: true,
        time: true,
    },
    quirks: "You define the JSON body with a template in Pylon. Put the event type in the field `event_type`. If the \
             event is about a Pylon issue, put that issue's id in the field `issue_id`. Pylon makes five delivery \
             attempts. It deactivates a webhook after 7 days without a successful delivery.",
    samples: &[Sample {
        event: "issue.created",
        headers: &[("content-type", "application/json")],
        body: r#"{"event_type":"issue.created","issue_id":"{{object}}","title":"Login is broken","account":"Kestrel Ltd"}"#,
        object: "issue_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
