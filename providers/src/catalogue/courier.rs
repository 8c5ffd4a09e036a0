//! Courier signs with an HMAC-SHA256 of the timestamp (in milliseconds) and the body.
//! <https://www.courier.com/docs/platform/workspaces/outbound-webhooks>

use crate::locate::Locate::{Json, Pair};
use crate::scheme::{Part, Scheme, Signed, Timestamp};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "courier",
    title: "Courier",
    docs: "https://www.courier.com/docs/platform/workspaces/outbound-webhooks",
    scheme: Scheme::Signed(
        Signed::hex(Pair("courier-signature", "signature"))
            .signs(&[Part::Timestamp, Part::Lit("."), Part::Body])
            .timestamp(Timestamp::milliseconds(Pair("courier-signature", "t"))),
    ),
    event_type: &[Json("/type")],
    ordering_key: &[Json("/data/id")],
    version: &[Json("/data/updated")],
    covers: Coverage {
        body: true,
        id: false,
        event_type: true,
        time: true,
    },
    quirks: "When the status of a message changes in Courier, the event type is always `message:updated`, whatever the \
             new status is.",
    samples: &[Sample {
        event: "message:updated",
        headers: &[("content-type", "application/json")],
        body: r#"{"data":{"updated":{{now}}000,"id":"{{object}}"},"type":"message:updated"}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
