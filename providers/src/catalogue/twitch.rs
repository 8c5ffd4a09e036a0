//! Twitch EventSub signs with an HMAC-SHA256 of the message id, the timestamp (RFC 3339) and the body.
//! <https://dev.twitch.tv/docs/eventsub/handling-webhook-events/>
//!
//! - The headers that give the message type and the subscription type are not signed, so hookgate reads this
//!   information from the body.
//! - Events have no version. `subscription.created_at` is the time of subscribing, so it is the same in all events of a
//!   subscription. The timestamp header is the time of sending, so a late retry might appear to be the newest event.
//! - A revocation names the type of the revoked subscription, but carries no event of that type. Its status is any
//!   other than `enabled`: <https://github.com/twitchdev/twitch-cli/blob/main/internal/events/trigger/trigger_event.go>

use crate::handshake::{Answer, Handshake, Proof, When};
use crate::locate::Condition::IsNot;
use crate::locate::Locate::{Header, If, Json, Lit};
use crate::scheme::{Part, Scheme, Signed, Timestamp};
use crate::{Coverage, IdNames, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "twitch",
    title: "Twitch EventSub",
    docs: "https://dev.twitch.tv/docs/eventsub/handling-webhook-events/",
    scheme: Scheme::Signed(
        Signed::hex(Header("twitch-eventsub-message-signature"))
            .prefix("sha256=")
            .signs(&[
                Part::Header("twitch-eventsub-message-id"),
                Part::Timestamp,
                Part::Body,
            ])
            .timestamp(Timestamp::rfc3339(Header("twitch-eventsub-message-timestamp")).within(600)),
    ),
    delivery_id: &[Header("twitch-eventsub-message-id")],
    id_names: IdNames::Event("https://dev.twitch.tv/docs/eventsub/handling-webhook-events/"),
    event_type: &[
        If(
            &IsNot(Json("/subscription/status"), "enabled"),
            &Lit("revocation"),
        ),
        Json("/subscription/type"),
    ],
    ordering_key: &[
        Json("/subscription/condition/broadcaster_user_id"),
        Json("/subscription/id"),
    ],
    handshake: &[Handshake {
        when: &[When::Is(
            Json("/subscription/status"),
            "webhook_callback_verification_pending",
        )],
        proof: Proof::Signature,
        answer: Answer::Text(Json("/challenge")),
    }],
    // <https://dev.twitch.tv/docs/eventsub/handling-webhook-events/>
    reply: super::ANY_2XX,
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: true,
    },
    quirks: "Twitch revokes a subscription if deliveries fail or responses are too slow. hookgate gives the message \
             that announces this the event type `revocation`.",
    samples: &[Sample {
        event: "channel.follow",
        headers: &[("content-type", "application/json")],
        body: r#"{"subscription":{"created_at":"{{now_rfc3339}}","condition":{"broadcaster_user_id":"{{object}}"},"type":"channel.follow"}}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
