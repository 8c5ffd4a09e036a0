//! Meta (Facebook, Instagram, Messenger, WhatsApp) signs with an HMAC-SHA256 of the body, keyed with the app secret.
//! <https://developers.facebook.com/docs/graph-api/webhooks/getting-started>
//!
//! - Add the subscription's verify token to the source's secrets as `verify:TOKEN`.
//! - The signature covers the raw body, in which Meta escapes slashes and non-ASCII characters.
//! - The ordering key is the conversation: the business's number or page, and the person or group. An entry with several
//!   messages has the key of its first.
//! - A message's version is its own `timestamp`, because the entry's `time` is when Meta sent the notification. WhatsApp
//!   counts seconds and Messenger milliseconds, but they never share a conversation:
//!   <https://github.com/facebook/openapi>
//!   <https://developers.facebook.com/docs/messenger-platform/reference/webhook-events/message-echoes>
//! - A retry has a new `time`. Every event that has an id here also has its own `timestamp`, which tells it from
//!   others.

use std::time::Duration;

use crate::handshake::{Answer, Handshake, Proof, When};
use crate::locate::Condition::OneOf;
use crate::locate::Locate::{self, Header, If, IfPresent, Join, Json, Query};
use crate::scheme::{Scheme, Signed};
use crate::{Coverage, Events, Provider, RetryPeriod, Sample};

const BUSINESS_NUMBER: Locate = Json("/changes/0/value/metadata/phone_number_id");

pub(super) const PROVIDER: Provider = Provider {
    name: "meta",
    title: "Meta (Facebook, Instagram, Messenger, WhatsApp)",
    docs: "https://developers.facebook.com/docs/graph-api/webhooks/getting-started",
    scheme: Scheme::Signed(Signed::hex(Header("x-hub-signature-256")).prefix("sha256=")),
    delivery_id: &[
        Json("/changes/0/value/messages/0/id"),
        Join(
            "/",
            &[
                Json("/changes/0/value/statuses/0/status"),
                Json("/changes/0/value/statuses/0/id"),
            ],
        ),
        Json("/changes/0/value/message_echoes/0/id"),
        Json("/messaging/0/message/mid"),
        // Postbacks, reactions and receipts.
        Join(
            "/",
            &[
                Json("/messaging/0/sender/id"),
                Json("/messaging/0/timestamp"),
            ],
        ),
    ],
    event_type: &[
        Json("/changes/0/field"),
        IfPresent("/messaging", "messaging"),
    ],
    ordering_key: &[
        Join(
            "/",
            &[
                BUSINESS_NUMBER,
                Json("/changes/0/value/messages/0/group_id"),
            ],
        ),
        Join(
            "/",
            &[
                BUSINESS_NUMBER,
                Json("/changes/0/value/statuses/0/group_id"),
            ],
        ),
        Join(
            "/",
            &[BUSINESS_NUMBER, Json("/changes/0/value/groups/0/group_id")],
        ),
        Join(
            "/",
            &[BUSINESS_NUMBER, Json("/changes/0/value/contacts/0/wa_id")],
        ),
        Join(
            "/",
            &[BUSINESS_NUMBER, Json("/changes/0/value/messages/0/from")],
        ),
        Join(
            "/",
            &[
                BUSINESS_NUMBER,
                Json("/changes/0/value/statuses/0/recipient_id"),
            ],
        ),
        Join(
            "/",
            &[
                BUSINESS_NUMBER,
                Json("/changes/0/value/message_echoes/0/to"),
            ],
        ),
        Join(
            "/",
            &[BUSINESS_NUMBER, Json("/changes/0/value/contacts/0/user_id")],
        ),
        // An echo is a message that the page has sent.
        If(
            &OneOf(Json("/messaging/0/message/is_echo"), &["true"]),
            &Join("/", &[Json("/id"), Json("/messaging/0/recipient/id")]),
        ),
        Join("/", &[Json("/id"), Json("/messaging/0/sender/id")]),
        BUSINESS_NUMBER,
        Json("/id"),
    ],
    version: &[
        Json("/changes/0/value/messages/0/timestamp"),
        Json("/changes/0/value/message_echoes/0/timestamp"),
        Json("/messaging/0/timestamp"),
        Json("/time"),
    ],
    events: Events::Each("/entry"),
    volatile: &["/time"],
    handshake: &[Handshake {
        when: &[
            When::Method("GET"),
            When::Is(Query("hub.mode"), "subscribe"),
        ],
        proof: Proof::Token(Query("hub.verify_token")),
        answer: Answer::Text(Query("hub.challenge")),
    }],
    retry_period: Some(RetryPeriod::hours(
        36,
        "https://developers.facebook.com/docs/graph-api/webhooks/getting-started",
    )),
    retry_horizon: Duration::from_secs(7 * 86_400),
    max_body: Some(3 * 1024 * 1024),
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "A request contains up to 1000 events, in the JSON array `entry`. Retries are detected for WhatsApp's \
             messages and statuses, and for Messenger's and Instagram's `messaging` events. Other events have no id. \
             Meta retries for 36 hours, or for 7 days in the case of WhatsApp.",
    samples: &[
        Sample {
            event: "messages",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/meta_whatsapp_message.json"),
            object: "106540352242922",
        },
        Sample {
            event: "messaging",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/meta_messenger_message.json"),
            object: "1067280970047460",
        },
        Sample {
            event: "feed",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/meta_page_feed.json"),
            object: "1067280970047460",
        },
    ],
    ..super::BUILT_IN
};
