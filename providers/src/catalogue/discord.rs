//! Discord signs with Ed25519 over the timestamp and the body, for interactions and webhook events. The secret is the
//! application's public key.
//! <https://docs.discord.com/developers/events/webhook-events>
//!
//! - There are two kinds of ping. Interactions send `{"type":1}` and expect the same body back. Webhook events send
//!   `{"type":0}` and expect 204 with a content type.
//! - Discord sends wrongly signed requests on purpose and removes any endpoint that accepts them.
//! - Webhook events have no id and are retried for 10 minutes. hookgate builds an id from the event type and the time
//!   in microseconds.
//! - `data.id` identifies an entitlement or message. hookgate uses it as the ordering key, so that events about the
//!   same object are handled in order.
//! - Discord signs a timestamp, but does not document how old it may be. hookgate allows five minutes.

use std::time::Duration;

use crate::handshake::{Answer, Handshake, Proof, When};
use crate::locate::Locate::{Header, Join, Json};
use crate::scheme::{Encoding, Part, PublicKey, Scheme, Signed, Timestamp};
use crate::{Acknowledgement, Coverage, Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "discord",
    title: "Discord",
    docs: "https://docs.discord.com/developers/events/webhook-events",
    scheme: Scheme::Signed(
        Signed::hex(Header("x-signature-ed25519"))
            .encoding(Encoding::HexAnyCase)
            .public_key(PublicKey::Ed25519)
            .signs(&[Part::Timestamp, Part::Body])
            .timestamp(Timestamp::seconds(Header("x-signature-timestamp"))),
    ),
    delivery_id: &[
        Json("/id"),
        Join("/", &[Json("/event/type"), Json("/event/timestamp")]),
    ],
    event_type: &[Json("/event/type"), Json("/type")],
    ordering_key: &[
        Join("/", &[Json("/guild_id"), Json("/channel_id")]),
        Json("/event/data/user/id"),
        Json("/event/data/id"),
    ],
    version: &[Json("/event/timestamp")],
    handshake: &[
        Handshake {
            when: &[
                When::Is(Json("/type"), "1"),
                When::Absent(Json("/event/type")),
            ],
            proof: Proof::Signature,
            answer: Answer::Fixed("application/json", "{\"type\":1}"),
        },
        Handshake {
            when: &[
                When::Is(Json("/type"), "0"),
                When::Absent(Json("/event/type")),
            ],
            proof: Proof::Signature,
            answer: Answer::NoContent("application/json"),
        },
    ],
    reply: Acknowledgement {
        status: 204,
        body: Some(("text/plain", "")),
    },
    ack_deadline: Duration::from_secs(3),
    retry_period: Some(RetryPeriod::minutes(
        10,
        "https://docs.discord.com/developers/events/webhook-events",
    )),
    retry_horizon: Duration::from_secs(600),
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: true,
    },
    quirks: "Discord sends two kinds of request: interactions, such as slash commands, and webhook events. For an \
             interaction, the HTTP response must contain the result and arrive within 3 seconds. To supply that \
             response, use a hookgate handler with the option `respond`. Discord retries webhook events for 10 \
             minutes. It also tests your endpoint with invalid signatures and expects a 401 response to them.",
    samples: &[
        Sample {
            event: "APPLICATION_AUTHORIZED",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/discord_application_authorized.json"),
            object: "1099000000000000118",
        },
        Sample {
            event: "2",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/discord_interaction_command.json"),
            object: "1099000000000000200",
        },
    ],
    ..super::BUILT_IN
};
