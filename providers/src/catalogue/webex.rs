//! Webex signs the body with HMAC-SHA1. The signature is hex-encoded.
//! <https://developer.webex.com/docs/api/guides/webhooks>
//!
//! - Events have no version. `data.created` is the time at which the object was created, so a change to an old object
//!   would appear older than the room's other events:
//!   <https://developer.webex.com/docs/api/v1/memberships/list-memberships>
//! - Requests have no event id and no time of sending. An object is created and deleted once, but any other event may
//!   have the body of an earlier one, unless the object has the time of its last change.

use crate::locate::Condition::{Has, OneOf};
use crate::locate::Locate::{self, Header, If, Join, Json};
use crate::scheme::{Hash, Scheme, Signed};
use crate::{Coverage, Provider, Sample};

const CHANGE: Locate = Join("/", &[Json("/event"), Json("/data/id")]);

pub(super) const PROVIDER: Provider = Provider {
    name: "webex",
    title: "Webex",
    docs: "https://developer.webex.com/docs/api/guides/webhooks",
    scheme: Scheme::Signed(Signed::hex(Header("x-spark-signature")).hash(Hash::Sha1)),
    delivery_id: &[
        If(&OneOf(Json("/event"), &["created", "deleted"]), &CHANGE),
        If(&Has(Json("/data/updated")), &CHANGE),
    ],
    event_type: &[Join(".", &[Json("/resource"), Json("/event")])],
    ordering_key: &[Json("/data/roomId")],
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "The top-level JSON field `id` identifies the webhook, not the event. An event such as \
             `memberships.updated` can have the same body as an earlier one, and nothing shows whether it is a retry. \
             So hookgate handles each such request.",
    samples: &[Sample {
        event: "messages.created",
        headers: &[("content-type", "application/json")],
        body: r#"{"id":"wh1","resource":"messages","event":"created","data":{"id":"{{id}}","roomId":"{{object}}","created":"{{now_rfc3339}}"}}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
