//! Ordergroove signs the timestamp and the body with HMAC-SHA256. For 24 hours after a secret rotation, the signature
//! header has two `sig` entries.
//! <https://developer.ordergroove.com/data/webhook-verification>

use crate::locate::Locate::{Json, Pair};
use crate::scheme::{Part, Scheme, Signed, Timestamp};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "ordergroove",
    title: "Ordergroove",
    docs: "https://developer.ordergroove.com/data/webhook-verification",
    scheme: Scheme::Signed(
        Signed::hex(Pair("ordergroove-signature", "sig"))
            .signs(&[Part::Timestamp, Part::Lit("."), Part::Body])
            .timestamp(Timestamp::seconds(Pair("ordergroove-signature", "ts"))),
    ),
    delivery_id: &[Json("/id")],
    event_type: &[Json("/type")],
    ordering_key: &[Json("/data/object/public_id")],
    version: &[Json("/created")],
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: true,
    },
    quirks: "By default, the body has few details about the object that the event is about, such as a subscription. \
             Fetch that object from Ordergroove's API, or configure Ordergroove to include a snapshot of the object in \
             the body.",
    samples: &[Sample {
        event: "subscription.create",
        headers: &[("content-type", "application/json")],
        body: r#"{"id":"{{id}}","type":"subscription.create","created":{{now}},"data":{"object":{"type":"subscription","merchant":"m-118","public_id":"{{object}}","customer":"h183738","product":"SKU-7"}},"context":null,"snapshot":{}}"#,
        object: "zzzz9999yyyy8888xxxx",
    }],
    ..super::BUILT_IN
};
