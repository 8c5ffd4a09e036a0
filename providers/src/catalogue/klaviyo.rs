//! Klaviyo signs with an HMAC-SHA256 of the body followed by the timestamp.
//! <https://developers.klaviyo.com/en/docs/working_with_system_webhooks>
//!
//! - The timestamp is an HTTP date, such as `Thu, 04 Jan 2024 18:05:25 GMT`. hookgate also accepts Unix seconds, which
//!   other implementations expect.
//! - In each element of `data`, `external_id` is the event id. `payload` has the same content as a response of
//!   Klaviyo's Get Event API.
//! - The timestamp is the time of sending, not the time of the events, so hookgate requires it to be recent. One user
//!   reports timestamps that were five hours off, because they were local time labelled as GMT. This is unverified. To
//!   accept such requests, raise the source's `tolerance`.

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Part, Scheme, Signed, Timestamp, Unit};
use crate::{Coverage, Events, IdNames, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "klaviyo",
    title: "Klaviyo",
    docs: "https://developers.klaviyo.com/en/docs/working_with_system_webhooks",
    scheme: Scheme::Signed(
        Signed::hex(Header("klaviyo-signature"))
            .signs(&[Part::Body, Part::Timestamp])
            .timestamp(Timestamp {
                unit: Unit::Rfc2822OrSeconds,
                ..Timestamp::seconds(Header("klaviyo-timestamp"))
            }),
    ),
    delivery_id: &[Json("/external_id")],
    id_names: IdNames::Event("https://developers.klaviyo.com/en/docs/working_with_system_webhooks"),
    event_type: &[Json("/topic")],
    ordering_key: &[Json("/payload/data/relationships/profile/data/id")],
    version: &[Json("/payload/data/attributes/timestamp")],
    events: Events::Each("/data"),
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: true,
    },
    quirks: "A request can contain many events. Webhooks sent from a Klaviyo flow are not signed, so they do not work \
             with this provider.",
    samples: &[Sample {
        event: "event:klaviyo.sent_sms",
        headers: &[
            ("content-type", "application/json"),
            ("klaviyo-webhook-id", "01HK9Q2V7N"),
        ],
        body: include_str!("../samples/klaviyo_sent_sms.json"),
        object: "01GDDKASAP8TKDDA2GRZDSVP4H",
    }],
    ..super::BUILT_IN
};
