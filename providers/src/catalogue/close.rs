//! Close signs the timestamp and the body with HMAC-SHA256. The secret is hex-encoded.
//! <https://developer.close.com/api/resources/webhooks>
//!
//! - Close waits 15 seconds for a response, including at most 5 seconds to connect:
//!   <https://developer.close.com/api/overview/changelog/2026/11/9>

use std::time::Duration;

use crate::locate::Locate::{Header, Join, Json};
use crate::scheme::{KeyForm, Part, Scheme, Signed, Timestamp};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "close",
    title: "Close",
    docs: "https://developer.close.com/api/resources/webhooks",
    scheme: Scheme::Signed(
        Signed::hex(Header("close-sig-hash"))
            .key(KeyForm::Hex)
            .signs(&[Part::Timestamp, Part::Body])
            .timestamp(Timestamp::seconds(Header("close-sig-timestamp"))),
    ),
    delivery_id: &[Json("/event/id")],
    event_type: &[Join(
        ".",
        &[Json("/event/object_type"), Json("/event/action")],
    )],
    ordering_key: &[Json("/event/object_id")],
    version: &[Json("/event/date_updated")],
    ack_deadline: Duration::from_secs(15),
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: true,
    },
    quirks: "Use the signature key from Close as the secret. The key is a hex string, which hookgate decodes before \
             use.",
    samples: &[Sample {
        event: "lead.updated",
        headers: &[("content-type", "application/json")],
        body: r#"{"event":{"date_updated":"{{now_rfc3339}}","object_id":"{{object}}","object_type":"lead","action":"updated","id":"{{id}}"}}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
