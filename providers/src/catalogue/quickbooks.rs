//! QuickBooks Online signs the body with HMAC-SHA256. The signature is base64-encoded. The key is the verifier token.
//! <https://developer.intuit.com/app/developer/qbo/docs/develop/webhooks>
//!
//! - The body has one of two formats: an array of CloudEvents, or the older `eventNotifications`. hookgate treats a
//!   body in the older format as one event.
//! - The sample request below is based on
//!   <https://blogs.a.intuit.com/2025/11/12/upcoming-change-to-webhooks-payload-structure>

use std::time::Duration;

use crate::locate::Locate::{Header, Join, Json};
use crate::scheme::{Scheme, Signed};
use crate::{Coverage, Events, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "quickbooks",
    title: "QuickBooks Online",
    docs: "https://developer.intuit.com/app/developer/qbo/docs/develop/webhooks",
    scheme: Scheme::Signed(Signed::base64(Header("intuit-signature"))),
    delivery_id: &[Json("/id")],
    event_type: &[
        Json("/type"),
        Join(
            ".",
            &[
                Json("/eventNotifications/0/dataChangeEvent/entities/0/name"),
                Json("/eventNotifications/0/dataChangeEvent/entities/0/operation"),
            ],
        ),
    ],
    ordering_key: &[
        Join("/", &[Json("/intuitaccountid"), Json("/intuitentityid")]),
        Join(
            "/",
            &[
                Json("/eventNotifications/0/realmId"),
                Json("/eventNotifications/0/dataChangeEvent/entities/0/name"),
                Json("/eventNotifications/0/dataChangeEvent/entities/0/id"),
            ],
        ),
    ],
    version: &[
        Json("/time"),
        Json("/eventNotifications/0/dataChangeEvent/entities/0/lastUpdated"),
    ],
    events: Events::Each(""),
    ack_deadline: Duration::from_secs(3),
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "QuickBooks expects a response within 3 seconds. It keeps retrying a failed request every 6 hours, and \
             holds back later requests in the meantime. QuickBooks collects changes for up to 5 minutes before it \
             sends them.",
    samples: &[Sample {
        event: "qbo.invoice.updated.v1",
        headers: &[("content-type", "application/json")],
        body: include_str!("../samples/quickbooks_invoice_updated.json"),
        object: "4711",
    }],
    ..super::BUILT_IN
};
