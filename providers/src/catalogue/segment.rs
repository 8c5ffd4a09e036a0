//! Segment signs the body with HMAC-SHA1. If the body is a batch, the signature covers only the first event.
//! <https://www.twilio.com/docs/segment/connections/destinations/catalog/webhooks>
//!
//! - The other events of a batch are unsigned. If every event must be signed, set the batch size to 1.
//! - The page above requires a response within 5 seconds. A support article says about 10 seconds, and hookgate uses
//!   the shorter time:
//!   <https://support.twilio.com/hc/en-us/articles/50029736119451-Resolving-Webhooks-503-and-Timeout-Errors-in-Segment>

use std::time::Duration;

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Hash, Part, Scheme, Signed};
use crate::{Coverage, Events, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "segment",
    title: "Segment",
    docs: "https://www.twilio.com/docs/segment/connections/destinations/catalog/webhooks",
    scheme: Scheme::Signed(
        Signed::hex(Header("x-signature"))
            .hash(Hash::Sha1)
            .signs(&[Part::FirstElement]),
    ),
    delivery_id: &[Json("/messageId")],
    event_type: &[Json("/type")],
    ordering_key: &[Json("/userId"), Json("/anonymousId")],
    version: &[Json("/timestamp")],
    events: Events::Each(""),
    ack_deadline: Duration::from_secs(5),
    retry_horizon: Duration::from_secs(4 * 3_600),
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "A request contains up to 4000 events. The signature covers only the first event. The other events are not \
             signed. Segment retries for 4 hours. If you give Segment several URLs, it keeps sending to all of them \
             until one succeeds.",
    samples: &[Sample {
        event: "track",
        headers: &[("content-type", "application/json")],
        body: r#"[{"timestamp":"{{now_rfc3339}}","userId":"{{object}}","type":"track","messageId":"{{id}}"}]"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
