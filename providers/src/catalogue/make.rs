//! Make, for requests sent by its HTTP module. Requests are not signed. In the module, set HTTP Basic credentials or
//! the header `X-Webhook-Secret`.
//! <https://apps.make.com/http>
//!
//! - Make documents no scheme of its own, so hookgate checks the credentials that you set in the module.
//! - Users write the body, and `id` is often the id of a record. It counts as the event's id only if `object_id` names
//!   the record.

use crate::locate::Condition::Differs;
use crate::locate::Locate::{Header, If, Json};
use crate::scheme::{Scheme, Token};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "make",
    title: "Make",
    docs: "https://apps.make.com/http",
    scheme: Scheme::FirstCarried(&[
        Scheme::Basic,
        Scheme::Token(Token::at(Header("x-webhook-secret"))),
    ]),
    delivery_id: &[If(&Differs(Json("/object_id"), Json("/id")), &Json("/id"))],
    event_type: &[Json("/event")],
    ordering_key: &[Json("/object_id")],
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Requests are not signed. In Make's HTTP module, set HTTP Basic credentials or put a secret in the header \
             `X-Webhook-Secret`. Anyone who captures one request sees these credentials and can send any event. You \
             also define the JSON body in that module. Include the fields `id` (the delivery id, new for each event), \
             `event` (the event type) and `object_id` (the ordering key). If `object_id` is missing or equals `id`, \
             hookgate assumes that `id` names a record, and handles every request. To deduplicate by `id` anyway, set \
             the source's `delivery_id` to `json:/id`.",
    samples: &[Sample {
        event: "order.created",
        headers: &[("content-type", "application/json")],
        body: r#"{"id":"{{id}}","event":"order.created","object_id":"{{object}}","total":"12.00"}"#,
        object: "order-118",
    }],
    ..super::BUILT_IN
};
