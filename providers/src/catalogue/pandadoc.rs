//! PandaDoc signs the body with HMAC-SHA256. The hex-encoded signature is in the query parameter `signature`.
//! <https://developers.pandadoc.com/docs/webhook-verification>
//!
//! - `X-PandaDoc-Webhook-Event-Id` is the same on each attempt, and is shared by all events in one request:
//!   <https://developers.pandadoc.com/docs/webhook-deduplication>
//! - The format of the sample request below is based on third-party webhook receivers.

use std::time::Duration;

use crate::locate::Locate::{Header, Json, Query};
use crate::scheme::{Scheme, Signed};
use crate::{Coverage, Events, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "pandadoc",
    title: "PandaDoc",
    docs: "https://developers.pandadoc.com/docs/webhook-verification",
    scheme: Scheme::Signed(Signed::hex(Query("signature"))),
    delivery_id: &[Header("x-pandadoc-webhook-event-id")],
    event_type: &[Json("/event")],
    ordering_key: &[Json("/data/id")],
    version: &[Json("/data/date_modified")],
    events: Events::Each(""),
    covers: Coverage {
        body: true,
        id: false,
        event_type: true,
        time: false,
    },
    ack_deadline: Duration::from_secs(20),
    quirks: "A request can contain many events, which all share one delivery id. The signature is in the URL's query \
             string.",
    samples: &[Sample {
        event: "document_state_changed",
        headers: &[
            ("content-type", "application/json"),
            ("x-pandadoc-webhook-event-id", "{{id}}"),
        ],
        body: include_str!("../samples/pandadoc_document_state_changed.json"),
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
