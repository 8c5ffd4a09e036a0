//! GoCardless signs the body with HMAC-SHA256. The signature is hex-encoded.
//! <https://developer.gocardless.com/api-reference/#webhooks-overview>

use crate::locate::Locate::{Header, Join, Json};
use crate::scheme::{Scheme, Signed};
use crate::{Coverage, Events, IdNames, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "gocardless",
    title: "GoCardless",
    docs: "https://developer.gocardless.com/api-reference/#webhooks-overview",
    scheme: Scheme::Signed(Signed::hex(Header("webhook-signature"))),
    delivery_id: &[Json("/id")],
    id_names: IdNames::Event("https://developer.gocardless.com/api-reference/#webhooks-overview"),
    event_type: &[Join(".", &[Json("/resource_type"), Json("/action")])],
    ordering_key: &[
        Json("/links/payment"),
        Json("/links/mandate"),
        Json("/links/subscription"),
        Json("/links/payout"),
        Json("/links/refund"),
        Json("/links/billing_request"),
    ],
    version: &[Json("/created_at")],
    events: Events::Each("/events"),
    // <https://developer.gocardless.com/api-reference/#webhooks-overview>
    reply: super::ANY_2XX,
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "A request contains up to about 250 events, in no guaranteed order. You can also ask GoCardless to resend \
             events, and they keep their ids.",
    samples: &[Sample {
        event: "payments.confirmed",
        headers: &[("content-type", "application/json")],
        body: r#"{"events":[{"created_at":"{{now_rfc3339}}","links":{"payment":"{{object}}"},"resource_type":"payments","action":"confirmed","id":"{{id}}"}]}"#,
        object: "PM007YK2NN5",
    }],
    ..super::BUILT_IN
};
