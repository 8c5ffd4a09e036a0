//! Postmark. Requests are not signed and use HTTP Basic authentication, with user and password in the URL given to
//! Postmark.
//! <https://postmarkapp.com/developer/webhooks/webhooks-overview>
//!
//! - Only bounces and complaints have an `ID`. For other events, hookgate uses `MessageID`, which identifies the email.
//!   An email may be opened and clicked many times, so different events can share that id.
//! - Postmark's test button always sends the same example message, so `test_ids` exempts its id from duplicate
//!   detection.
//! - Inbound mail has no `RecordType`. hookgate recognises it by `FromFull` and gives it the type `Inbound`:
//!   <https://postmarkapp.com/developer/webhooks/inbound-webhook>

use std::time::Duration;

use crate::locate::Locate::{IfPresent, Join, Json};
use crate::scheme::Scheme;
use crate::{Coverage, Locate, Provider, RetryPeriod, Sample};

const INBOUND: Locate = IfPresent("/FromFull", "Inbound");

pub(super) const PROVIDER: Provider = Provider {
    name: "postmark",
    title: "Postmark",
    docs: "https://postmarkapp.com/developer/webhooks/webhooks-overview",
    scheme: Scheme::Basic,
    delivery_id: &[
        Join("/", &[Json("/RecordType"), Json("/ID")]),
        Join("/", &[Json("/RecordType"), Json("/MessageID")]),
        Join("/", &[INBOUND, Json("/MessageID")]),
    ],
    test_ids: &["883953f4-6105-42a2-a16a-77a8eac79483"],
    event_type: &[Json("/RecordType"), INBOUND],
    ordering_key: &[Json("/MessageID"), Json("/Email")],
    retry_period: Some(RetryPeriod::minutes(
        50,
        "https://github.com/hookdeck/webhook-skills/blob/main/skills/postmark-webhooks/references/setup.md",
    )),
    retry_horizon: Duration::from_secs(11 * 3_600),
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Only a 200 response counts as success. Postmark retries incoming email for 11 hours, and other \
             events for about 50 minutes. A 403 response stops the retries at once. Requests are not signed. For \
             incoming email, Postmark sends no event type, so hookgate uses the type `Inbound`.",
    samples: &[
        Sample {
            event: "Delivery",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/postmark_delivery.json"),
            object: "883953f4-6105-42a2-a16a",
        },
        Sample {
            event: "Bounce",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/postmark_bounce.json"),
            object: "883953f4-6105-42a2-a16a",
        },
        Sample {
            event: "Open",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/postmark_open.json"),
            object: "883953f4-6105-42a2-a16a",
        },
        Sample {
            event: "SpamComplaint",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/postmark_spamcomplaint.json"),
            object: "883953f4-6105-42a2-a16a",
        },
        Sample {
            event: "Inbound",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/postmark_inbound.json"),
            object: "5d1c70be-92af-4c31-b7e0",
        },
    ],
    ..super::BUILT_IN
};
