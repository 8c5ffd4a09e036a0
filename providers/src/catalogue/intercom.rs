//! Intercom signs with an HMAC-SHA1 of the body, keyed with the app's client secret.
//! <https://developers.intercom.com/docs/webhooks/webhook-notifications>
//!
//! - `id` identifies the notification, and `delivery_attempts` counts its attempts. After an error or a timeout (5
//!   seconds), Intercom retries once, a minute later:
//!   <https://developers.intercom.com/docs/references/webhooks/webhook-models>
//! - After a 429, notifications are delayed by up to two hours and then dropped. A 410 ends the subscription.
//! - Intercom's documentation pages disagree on whether any 2xx or only 200 counts as success, so hookgate responds
//!   with 200.
//! - In tag events, `data.item` has no id, so the ordering key is the id of the tagged contact.
//! - `conversation.deleted` has `conversation_id` instead of `id`. A third party's capture:
//!   <https://github.com/webhookdb/webhookdb/blob/HEAD/spec/webhookdb/replicator/intercom_conversation_v1_spec.rb>

use std::time::Duration;

use crate::handshake::{Answer, Handshake, Proof, When};
use crate::locate::Locate::{Header, Json};
use crate::scheme::{Hash, Scheme, Signed};
use crate::{Coverage, IdNames, Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "intercom",
    title: "Intercom",
    docs: "https://developers.intercom.com/docs/webhooks/webhook-notifications",
    scheme: Scheme::Signed(
        Signed::hex(Header("x-hub-signature"))
            .hash(Hash::Sha1)
            .prefix("sha1="),
    ),
    delivery_id: &[Json("/id")],
    id_names: IdNames::Event(
        "https://developers.intercom.com/docs/references/webhooks/webhook-models",
    ),
    event_type: &[Json("/topic")],
    ordering_key: &[
        Json("/data/item/id"),
        Json("/data/item/contact/id"),
        Json("/data/item/conversation_id"),
    ],
    version: &[Json("/data/item/updated_at")],
    volatile: &["/delivery_attempts", "/delivery_status", "/delivered_at"],
    handshake: &[
        Handshake {
            when: &[When::Method("HEAD")],
            proof: Proof::Nothing,
            answer: Answer::Empty,
        },
        Handshake {
            when: &[When::Is(Json("/topic"), "ping")],
            proof: Proof::Signature,
            answer: Answer::Empty,
        },
    ],
    ack_deadline: Duration::from_secs(5),
    retry_period: Some(RetryPeriod::minutes(
        1,
        "https://developers.intercom.com/docs/references/webhooks/webhook-models",
    )),
    retry_horizon: Duration::from_secs(2 * 3_600),
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "Intercom retries once, after a minute. After 1000 failed deliveries in a row, it pauses for 15 minutes. \
             After 7 days of failures, it stops sending.",
    samples: &[
        Sample {
            event: "conversation.user.created",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/intercom_conversation_user_created.json"),
            object: "215473840934085",
        },
        Sample {
            event: "conversation.admin.replied",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/intercom_conversation_admin_replied.json"),
            object: "215473840934085",
        },
        Sample {
            event: "contact.user.created",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/intercom_contact_user_created.json"),
            object: "6657ad48f1d0e9",
        },
    ],
    ..super::BUILT_IN
};
